// Reconciles orders, statements, dispenses and administrations into one medication list.
// A current record leaves the list only because of its own status or period, or because of a later order not to give the medication.

import { DAY_MS, isBefore } from "./calendar.ts";
import { magnitude, type Formats } from "./datatypes.ts";
import type { Described } from "./describe.ts";
import { fold, groupBy, lookup } from "./elements.ts";
import { dateOf, groupByIdentity, hasCode, lineOf, ListBuilder, pastLine } from "./reconcile.ts";
import { unitCode } from "./results.ts";
import type { ChartRecord, ListItem, ReconciledList } from "./types.ts";

/** How long a dispensed medication counts as current if the record does not say how long the supply lasts. */
const SUPPLY_DEFAULT_DAYS = 90;
const DAYS_PER_UNIT: Record<string, number> = { wk: 7, mo: 30 };
const NOT_IN_EFFECT = ["completed", "stopped", "cancelled", "expired", "draft", "not-taken", "not-done", "declined", "proposal", "option"];

const isSupply = (item: Described) => item.entry.type === "MedicationDispense" || hasCode(item, "dispensed");
const isProhibition = (item: Described) => item.entry.type === "MedicationRequest" && item.entry.negated;
const isInEffect = (item: Described) => !item.standing.ended && !hasCode(item, ...NOT_IN_EFFECT);
const words = (title: string): string[] => fold(title).match(/\p{L}{4,}/gu) ?? [];

function isCurrent({ calendar }: Formats, item: Described): boolean {
  if (item.entry.negated || item.standing.ended) return false;
  if (!isSupply(item)) return item.entry.type === "MedicationAdministration" ? hasCode(item, "in-progress", "on-hold") : isInEffect(item);
  const { daysSupply } = item.resource;
  const days = (magnitude(daysSupply) ?? SUPPLY_DEFAULT_DAYS) * (lookup(DAYS_PER_UNIT, unitCode(daysSupply)) ?? 1);
  return hasCode(item, "completed", "dispensed") && calendar.nowMs < dateOf(item).ms + (days + 1) * DAY_MS;
}

/** Returns whether an order not to give a medication is unconditional, in force, and later than a record. */
function overrides(order: Described, { entry }: Described): boolean {
  const isPlain = order.entry.status?.code === "active" && !hasCode(order, "plan") && !order.entry.incomplete && !order.entry.value;
  return isPlain && entry.date !== null && order.entry.date !== null && isBefore(entry.date, order.entry.date);
}

/** A stopped order is dated when it was written, so it also disputes a supply that was dispensed later. */
function denies(item: Described, newest: Described): boolean {
  const isStop = ["MedicationRequest", "MedicationStatement"].includes(item.entry.type) && hasCode(item, "stopped", "not-taken");
  return isStop && !isProhibition(item) && (isSupply(newest) || isBefore(dateOf(newest), dateOf(item)));
}

/** Returns one line for each distinct dosage. Records without a dosage join the newest line. */
function currentLines<R extends ChartRecord>(formats: Formats, current: Described<R>[], group: Described<R>[]): ListItem<R>[] {
  const orders = current.filter((item) => !isSupply(item));
  const shown = orders.length ? orders : current;
  const dosages = [...groupBy(shown.filter(({ entry }) => entry.value), ({ entry }) => fold(entry.value)).values()];
  const [newest = [], ...others] = dosages;
  const lines = [[...newest, ...shown.filter(({ entry }) => !entry.value)], ...others].map((merged) => lineOf(merged, group));
  for (const line of lines.filter(({ entry }) => entry.type === "MedicationDispense")) {
    line.warnings.push({ code: "status", severity: "info", text: formats.language.phrase("warning.dispenseOnly") });
  }
  return lines;
}

export function reconcileMedications<R extends ChartRecord>(formats: Formats, all: Described<R>[]): ReconciledList<R> {
  const { language } = formats;
  const builder = new ListBuilder(formats, all);
  const { list } = builder;
  const prohibitions: ListItem<R>[] = [];
  const sameMedication = new Map<ListItem<R>, ListItem<R>[]>();
  const prohibited = (title: string, order: ListItem<R>) => language.phrase("conflict.prohibited", { title, date: order.date.day, other: order.entry.title });

  for (const group of groupByIdentity(builder.records)) {
    const orders = group.filter((item) => isProhibition(item) && isInEffect(item));
    const candidates = group.filter((item) => isCurrent(formats, item));
    const isOverridden = (item: Described) => orders.some((order) => overrides(order, item));
    const current = candidates.filter((item) => !isOverridden(item));
    const lines = current.length ? currentLines(formats, current, group) : [];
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
    const newest = current.find((item) => !isSupply(item)) ?? current.at(0);
    const denial = newest && group.find((item) => denies(item, newest));
    if (denial) for (const line of lines) builder.dispute(line, denial);
  }

  // Another strength or brand has another code, so an order not to give a medication is also matched by its first word.
  for (const order of prohibitions) {
    const [substance] = words(order.entry.title);
    for (const line of list.current.filter((other) => sameMedication.get(order)?.includes(other) || words(other.title).includes(substance))) {
      builder.contradict(prohibited(line.title, order), line, order);
    }
  }
  list.negated.unshift(...prohibitions);
  list.current.sort((a, b) => a.title.localeCompare(b.title, language.locale));
  return builder.finish();
}
