// Reconciles orders, statements, dispenses and administrations into one medication list.
// A current record leaves the list only because of its own status or period, a refill, or a later order not to give the medication.
// `formats/clinical/medications.py` follows the same rules.

import { DAY_MS, isBefore } from "./calendar.ts";
import { daysOf } from "./courses.ts";
import { magnitude, type Formats } from "./datatypes.ts";
import type { Described } from "./describe.ts";
import { distinct, fold, groupBy, join, object } from "./elements.ts";
import { OrderLinks, substanceOf } from "./order-links.ts";
import { dateOf, groupByIdentity, hasCode, lineOf, ListBuilder, pastLine } from "./reconcile.ts";
import type { Context } from "./titles.ts";
import type { ChartRecord, ClinicalDate, ListItem, ReconciledList } from "./types.ts";

/** How long a dispensed medication counts as current if the record does not say how long the supply lasts. */
const SUPPLY_DEFAULT_DAYS = 90;
const STRENGTH = /(\d+(?:[.,]\d+)?) ?(?:mg|mcg|[uμ]g|g)\b/g;
const NOT_IN_EFFECT = ["completed", "stopped", "cancelled", "expired", "draft", "not-taken", "not-done", "declined", "proposal", "option"];

const isSupply = (item: Described) => item.entry.type === "MedicationDispense" || hasCode(item, "dispensed");
const isProhibition = (item: Described) => item.entry.type === "MedicationRequest" && item.entry.negated;
const isInEffect = (item: Described) => !item.standing.ended && !hasCode(item, ...NOT_IN_EFFECT);
const words = (title: string): string[] => fold(title).match(/\p{L}{4,}/gu) ?? [];

const ingredientsOf = ({ entry }: Described): readonly string[] => entry.record.ingredients ?? [];
const substancesOf = (item: Described): string[] => [...new Set([substanceOf(item), ...ingredientsOf(item)])].filter(Boolean);
const strengthOf = ({ title }: Described): string => [...fold(title.text).matchAll(STRENGTH)].map(([, digits]) => Number(digits.replace(",", ".")))[0]?.toString() ?? "";

function isCurrent({ calendar }: Formats, item: Described): boolean {
  if (item.entry.negated || item.standing.ended) return false;
  if (!isSupply(item)) return item.entry.type === "MedicationAdministration" ? hasCode(item, "in-progress", "on-hold") : isInEffect(item);
  const supply = item.resource.daysSupply ?? object(item.resource.dispenseRequest).expectedSupplyDuration;
  const days = daysOf(supply) ?? magnitude(supply) ?? SUPPLY_DEFAULT_DAYS;
  return hasCode(item, "completed", "dispensed") && calendar.nowMs < dateOf(item).ms + (days + 1) * DAY_MS;
}

/** Returns whether an order not to give a medication is unconditional, in force, and later than a record. */
function overrides(order: Described, { entry }: Described): boolean {
  const isPlain = order.entry.status?.code === "active" && !hasCode(order, "plan") && !order.entry.incomplete && !order.entry.value;
  return isPlain && entry.date !== null && order.entry.date !== null && isBefore(entry.date, order.entry.date);
}

/** Returns when a medication was stopped. The date of a statement is when the patient began to take it. */
const stopDate = ({ calendar }: Formats, item: Described): ClinicalDate =>
  calendar.date(object(item.resource.effectivePeriod).end) ?? calendar.date(item.resource.dateAsserted) ?? dateOf(item);

/** A stopped order is dated when it was written, so it also disputes a supply that was dispensed later. */
function denies(formats: Formats, item: Described, newest: Described): boolean {
  const isStop = ["MedicationRequest", "MedicationStatement"].includes(item.entry.type) && hasCode(item, "stopped", "not-taken");
  return isStop && !isProhibition(item) && (isSupply(newest) || isBefore(dateOf(newest), stopDate(formats, item)));
}

/** Prefers orders and statements to supplies, and a refill's supplies to earlier ones. Each order counts once. */
function shownRecords<T extends Described>(current: T[], links: OrderLinks<T>): T[] {
  const preferred = [current.filter((item) => !isSupply(item)), current.filter((item) => !links.isRefilled(item))].find(({ length }) => length) ?? current;
  return [...groupBy(preferred, (item) => links.orderOf(item)).values()].map(([newest]) => newest);
}

/** Returns one line for each distinct dosage. Records without a dosage join the newest line. */
function currentLines<R extends ChartRecord>(formats: Formats, shown: Described<R>[], group: Described<R>[]): ListItem<R>[] {
  const dosages = [...groupBy(shown.filter(({ entry }) => entry.value), ({ entry }) => fold(entry.value)).values()];
  const [newest = [], ...others] = dosages;
  const lines = [[...newest, ...shown.filter(({ entry }) => !entry.value)], ...others].map((merged) => lineOf(merged, group));
  for (const line of lines.filter(({ entry }) => entry.type === "MedicationDispense")) {
    line.warnings.push({ code: "status", severity: "info", text: formats.language.phrase("warning.dispenseOnly") });
  }
  return lines;
}

/** The current records of one medication, and the lines that show them. */
interface Listed<R extends ChartRecord> {
  shown: Described<R>[];
  lines: ListItem<R>[];
}

/** Lists each item under every substance of its record. */
function groupBySubstance<T>(items: readonly T[], recordOf: (item: T) => Described): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    for (const substance of substancesOf(recordOf(item))) {
      const group = groups.get(substance) ?? [];
      group.push(item);
      groups.set(substance, group);
    }
  }
  return groups;
}

/** Reports medications with the same substance, and those that an order for another medication replaces. */
function reportOverlaps<R extends ChartRecord>({ language }: Context, builder: ListBuilder<R>, listed: Listed<R>[], links: OrderLinks<Described<R>>): void {
  for (const same of groupBySubstance(listed, ({ shown }) => shown[0]).values()) {
    if (same.length < 2) continue;
    const titles = join(same.map(({ shown }) => lineOf(shown).title), "; ");
    builder.contradict(language.phrase("conflict.duplicate", { titles }), ...same.flatMap(({ lines }) => lines));
  }
  const linesByOrder = new Map(listed.flatMap(({ shown, lines }) => shown.map((item) => [links.orderOf(item), lines] as const)));
  for (const [order, prior] of links.switches) {
    const lines = linesByOrder.get(prior);
    if (!lines || !linesByOrder.has(order)) continue;
    const sentence = language.phrase("conflict.replaced", { title: prior.entry.title, date: dateOf(order).day, other: order.entry.title });
    builder.contradict(sentence, lines.find(({ value }) => fold(value) === fold(prior.entry.value)) ?? lines[0]);
  }
}

/**
 * Moves each unconfirmed dispense into the history of its order's line. A pharmacy seldom has a basis for writing, so most of its
 * entries are unconfirmed. A supply that still lasts stays apart if its order has ended, because the patient may be taking it.
 */
function attachDispenses<R extends ChartRecord>(formats: Formats, list: ReconciledList<R>, all: Described<R>[], links: OrderLinks<Described<R>>): void {
  const unconfirmed = new Set(list.unconfirmed.map(({ entry }) => entry));
  for (const dispense of all.filter(({ entry }) => unconfirmed.has(entry))) {
    const order = links.orderDispensedBy(dispense);
    const lines = isCurrent(formats, dispense) ? list.current : [...list.current, ...list.past];
    const line = order && lines.find(({ entries }) => entries.includes(order.entry));
    if (!line) continue;
    line.entries = [dispense.entry, ...line.entries].sort((a, b) => b.sortMs - a.sortMs);
    unconfirmed.delete(dispense.entry);
  }
  list.unconfirmed = list.unconfirmed.filter(({ entry }) => unconfirmed.has(entry));
}

export function reconcileMedications<R extends ChartRecord>(formats: Context, all: Described<R>[]): ReconciledList<R> {
  const { language } = formats;
  const builder = new ListBuilder(formats, all);
  const { list } = builder;
  const links = new OrderLinks(builder.records, formats.references);
  const prohibitions: ListItem<R>[] = [];
  const listed: Listed<R>[] = [];
  const bySubstance = groupBySubstance(builder.records, (item) => item);
  const sameMedication = new Map<ListItem<R>, ListItem<R>[]>();
  const prohibited = (title: string, order: ListItem<R>) => language.phrase("conflict.prohibited", { title, date: order.date.day, other: order.entry.title });

  for (const group of groupByIdentity(builder.records, undefined, links.pairs)) {
    const orders = group.filter((item) => isProhibition(item) && isInEffect(item));
    const candidates = group.filter((item) => isCurrent(formats, item) && (isSupply(item) || !links.isRefilled(item)));
    const isOverridden = (item: Described) => orders.some((order) => overrides(order, item));
    const current = candidates.filter((item) => !isOverridden(item));
    const shown = shownRecords(current, links);
    const lines = shown.length ? currentLines(formats, shown, group) : [];
    list.current.push(...lines);
    if (orders.length) {
      const line = lineOf(orders, group);
      const overridden = candidates.find(isOverridden);
      if (overridden) builder.contradict(prohibited(overridden.entry.title, line), line);
      prohibitions.push(line);
      sameMedication.set(line, lines);
    } else if (!lines.length) {
      (group[0].entry.negated && !isProhibition(group[0]) ? list.negated : list.past).push(pastLine(group));
    }
    if (lines.length > 1) builder.contradict(language.phrase("conflict.dosage", { title: lines[0].entry.title }), ...lines);
    else if (distinct(shown.map(strengthOf)).length > 1) builder.contradict(language.phrase("conflict.strength", { title: lines[0].title }), ...lines);
    if (!shown.length) continue;
    listed.push({ shown, lines });
    // A record without a strength, such as "Warfarin: stopped", is about every strength.
    const general = substancesOf(shown[0]).flatMap((substance) => bySubstance.get(substance) ?? []).filter((item) => !strengthOf(item));
    const denial = [...group, ...general].find((item) => denies(formats, item, shown[0]) && !links.isRefilled(item));
    if (denial) for (const line of lines) builder.dispute(line, denial, stopDate(formats, denial));
  }
  reportOverlaps(formats, builder, listed, links);

  // Another strength or brand has another code, so an order not to give a medication is also matched by its substances.
  for (const order of prohibitions) {
    const substances = [...words(order.entry.title).slice(0, 1), ...(order.entry.record.ingredients ?? [])];
    const hasSubstance = ({ title, entry }: ListItem<R>) => [...words(title), ...(entry.record.ingredients ?? [])].some((name) => substances.includes(name));
    for (const line of list.current.filter((other) => sameMedication.get(order)?.includes(other) || hasSubstance(other))) {
      builder.contradict(prohibited(line.title, order), line, order);
    }
  }
  attachDispenses(formats, list, all, links);
  list.negated.unshift(...prohibitions);
  list.current.sort((a, b) => a.title.localeCompare(b.title, language.locale));
  return builder.finish();
}
