// Merges unconfirmed records into a chart's lists for display, so that each fact has one line.
//
// For example, two hospitals send the same allergy without a recorded treatment, and the list shows it once with both sources.
// An unconfirmed record never ends or changes a confirmed line, and a different dosage keeps a line of its own.

import { buildChart } from "./chart.ts";
import { distinct, fold, join } from "./elements.ts";
import { typeOf } from "./references.ts";
import { sortWarnings } from "./status.ts";
import { strengthOf } from "./order-links.ts";
import type { Chart, ChartRecord, DisplayOptions, ListItem, ReconciledList } from "./types.ts";

const LISTS = ["medications", "allergies", "problems", "immunizations"] as const;
type ListName = (typeof LISTS)[number];

const linesOf = <R extends ChartRecord>({ current, negated, past }: ReconciledList<R>): ListItem<R>[] => [...current, ...negated, ...past];

function mergedList<R extends ChartRecord>(chart: Chart<R>, name: ListName, options: DisplayOptions): ReconciledList<R> {
  const own = chart[name];
  if (!own.unconfirmed.length) return own;
  const products = chart.entriesWhere(({ resource }) => typeOf(resource) === "Medication");
  const reconcile = (lines: ListItem<R>[]) => buildChart(distinct([...lines.flatMap(({ entries }) => entries), ...products])
    .map(({ record }) => ({ ...record, confirmed: true })), options)[name];
  const outside = reconcile(own.unconfirmed);
  // Reconciling all records together tells which lines are about the same thing.
  const factsByRecord = new Map(linesOf(reconcile([...linesOf(own), ...own.unconfirmed])).flatMap((line) => line.entries.map(({ recordId }) => [recordId, line])));
  const isSame = (first: ListItem<R>, second: ListItem<R>) => factsByRecord.get(first.entry.recordId) === factsByRecord.get(second.entry.recordId);
  const hasSameDose = (confirmed: ListItem<R>, other: ListItem<R>) => name !== "medications"
    || (["", fold(confirmed.value)].includes(fold(other.value)) && ["", strengthOf(confirmed.title)].includes(strengthOf(other.title)));

  const merge = (part: "current" | "negated" | "past"): ListItem<R>[] => {
    const lines = [...own[part]];
    for (const line of outside[part]) {
      const entries = line.entries.map(({ recordId }) => chart.entry(recordId)!);
      const index = own[part].findIndex((confirmed) => isSame(confirmed, line) && (part === "past" || hasSameDose(confirmed, line)));
      const target = lines[index];
      if (!target) {
        const isOnlyUnconfirmed = name === "medications" && part === "current" && !own.current.some((confirmed) => isSame(confirmed, line));
        lines.push({ ...line, entries, entry: chart.entry(line.entry.recordId)!, medication: undefined, isOnlyUnconfirmed });
        continue;
      }
      lines[index] = {
        ...target, entries: [...target.entries, ...entries].sort((a, b) => b.sortMs - a.sortMs), sources: distinct([...target.sources, ...line.sources]),
        value: name === "allergies" ? join(distinct([target.value, line.value])) : target.value,
        warnings: sortWarnings([...target.warnings, ...line.warnings.filter(({ code }) => code === "high-risk")]),
      };
    }
    return lines;
  };
  const [current, negated, past] = [merge("current"), merge("negated"), merge("past")];
  if (name === "medications") current.sort((a, b) => a.title.localeCompare(b.title, options.locale));
  return { ...own, current, negated, past, unconfirmed: [], contradictions: distinct([...own.contradictions, ...outside.contradictions]) };
}

/** Returns the same chart with merged lists. A line whose `entry` is unconfirmed rests only on unconfirmed records. */
export function withOutsideRecords<R extends ChartRecord>(chart: Chart<R>, options: DisplayOptions): Chart<R> {
  const lists: Partial<Record<ListName, ReconciledList<R>>> = {};
  return Object.create(chart, Object.fromEntries(LISTS.map((name) => [name, { get: () => (lists[name] ??= mergedList(chart, name, options)) }])));
}
