// Reconciles allergies, problems and immunizations across institutions.

import { isBefore } from "./calendar.ts";
import { conceptText, type Formats } from "./datatypes.ts";
import { isReported } from "./decisions.ts";
import type { Described } from "./describe.ts";
import { choiceKey, codes, distinct, fold, list, object } from "./elements.ts";
import { reactionsOf, reactionsText, SEVERE } from "./reactions.ts";
import { absenceScope, dateOf, groupByIdentity, hasCode, lineOf, ListBuilder, pastLine } from "./reconcile.ts";
import { sortWarnings } from "./status.ts";
import type { ChartRecord, ClinicalDate, ListItem, ReconciledList } from "./types.ts";

const isOver = (item: Described) => hasCode(item, "inactive", "resolved", "remission", "refuted");

/** Ranks an allergy by its criticality and its worst reaction. */
function risk(formats: Formats, { resource }: Described): number {
  const worst = reactionsOf(formats, [resource])[0]?.rank ?? -1;
  return resource.criticality === "high" ? Math.max(worst, SEVERE) + 0.5 : worst;
}

export function reconcileAllergies<R extends ChartRecord>(formats: Formats, all: Described<R>[]): ReconciledList<R> {
  const builder = new ListBuilder(formats, all);
  const risks = new Map<ListItem<R>, number>();
  for (const group of groupByIdentity(builder.records)) {
    // A reaction happened even if its record was later marked as resolved. Only a refuted record does not count.
    const believed = group.filter(({ entry }) => !entry.negated).sort((a, b) => risk(formats, b) - risk(formats, a));
    const active = believed.filter((item) => !isOver(item)).toSorted((a, b) => Number(isReported(a)) - Number(isReported(b)));
    const value = reactionsText(formats, believed.map(({ resource }) => resource));
    if (!active.length) {
      builder.list.past.push({ ...pastLine(group), value });
      continue;
    }
    const line = { ...lineOf(active, group), value };
    line.warnings = sortWarnings([...line.warnings, ...believed.flatMap(({ entry }) => entry.warnings.filter(({ code }) => code === "high-risk"))]);
    risks.set(line, risk(formats, believed[0]));
    const denial = group.find(isOver);
    if (denial) builder.dispute(line, denial);
  }
  builder.list.current = [...risks].sort(([, a], [, b]) => b - a).map(([line]) => line);
  return builder.finish((statement, line) => {
    const scope = absenceScope(statement);
    const categories = line.entries.flatMap(({ record }) => codes(object(record.resource).category));
    return scope === "latex" ? fold(line.title).includes(scope) : scope === "all" || !categories.length || categories.includes(scope);
  });
}

export function reconcileProblems<R extends ChartRecord>(formats: Formats, all: Described<R>[]): ReconciledList<R> {
  const builder = new ListBuilder(formats, all);
  const hasAbated = (item: Described) => Boolean(choiceKey(item.resource, "abatement")) && !hasCode(item, "active", "recurrence", "relapse");
  const endOf = (item: Described): ClinicalDate => formats.calendar.date(item.resource.abatementDateTime) ?? formats.calendar.date(item.resource.recordedDate) ?? dateOf(item);
  const site = ({ resource }: Described) => fold(list(resource.bodySite).map((concept) => conceptText(formats, concept)).join());
  for (const group of groupByIdentity(builder.records, site)) {
    const active = group.filter((item) => !isOver(item) && !hasAbated(item));
    if (!active.length) {
      builder.list.past.push(pastLine(group));
      continue;
    }
    const line = lineOf(active, group);
    if (active.every(({ resource }) => !resource.clinicalStatus && codes(resource.category).includes("encounter-diagnosis"))) {
      line.warnings.push({ code: "status", severity: "info", text: formats.language.phrase("warning.visitDiagnosis") });
    }
    builder.list.current.push(line);
    // An episode that ended before the current one began is history, not a contradiction.
    const denial = group.find((item) => isOver(item) && !isBefore(endOf(item), line.date));
    if (denial) builder.dispute(line, denial, endOf(denial));
  }
  return builder.finish();
}

export function reconcileImmunizations<R extends ChartRecord>(formats: Formats, all: Described<R>[]): ReconciledList<R> {
  const { language } = formats;
  const builder = new ListBuilder(formats, all);
  for (const group of groupByIdentity(builder.records)) {
    const [given, notGiven] = [group.filter(({ entry }) => !entry.negated), group.filter(({ entry }) => entry.negated)];
    const lines: ListItem<R>[] = [];
    // Two institutions often record the same dose, so the doses of one day count once.
    const days = distinct(given.map(({ entry }) => entry.date?.day ?? entry.recordId));
    if (given.length) {
      lines.push({ ...lineOf(given, group), value: language.phrase(days.length === 1 ? "dose" : "doses", { count: String(days.length) }) });
      builder.list.current.push(lines[0]);
    }
    if (notGiven.length) builder.list.negated.push(lineOf(notGiven));
    for (const { entry } of notGiven) {
      if (entry.date && days.includes(entry.date.day)) builder.contradict(language.phrase("conflict.given", { title: entry.title, date: entry.date.day }), ...lines);
    }
  }
  return builder.finish();
}
