// Arranges tests as a table with a column for each sample, the newest first.

import { groupBy } from "./elements.ts";
import { byUrgency, isAlarming, latest, leadingPoint, levelOf } from "./ranking.ts";
import type { Chart, ClinicalDate, SeriesPoint, Test } from "./types.ts";

/** A laboratory may give the tests of one sample slightly different times. */
const SAMPLE_SPREAD_MS = 30 * 60_000;

export interface FlowsheetColumn {
  date: ClinicalDate;
  source: string;
  isUndated?: boolean;
  /** The column's values by the key of their test. */
  points: Map<string, SeriesPoint>;
}

export interface Flowsheet {
  columns: FlowsheetColumn[];
  /** The tests by the recorded name of their panel, which is empty for the others. The most urgent panel comes first. */
  panels: [string, Test[]][];
}

/** Gives every distinct value a column. Values share one if a source measured them together, and if they belong to different tests. */
export function columnsOf(tests: Test[]): FlowsheetColumn[] {
  const values = tests.flatMap(({ key, points }) => points.toReversed().map((point) => ({ key, point }))).sort((a, b) => b.point.date.ms - a.point.date.ms);
  const columns: FlowsheetColumn[] = [];
  let nearby: FlowsheetColumn[] = [];
  for (const { key, point } of values) {
    nearby = nearby.filter(({ date }) => date.ms - point.date.ms <= SAMPLE_SPREAD_MS && date.day === point.date.day);
    const isCopy = (other?: SeriesPoint) => other && JSON.stringify({ ...other, recordId: point.recordId }) === JSON.stringify(point);
    if (nearby.some(({ points }) => isCopy(points.get(key)))) continue;
    let column = nearby.find(({ source, date, points, isUndated }) => source === point.source && isUndated === point.isUndated
      && date.precision === point.date.precision && !points.has(key));
    if (!column) {
      column = { date: point.date, source: point.source, isUndated: point.isUndated, points: new Map() };
      columns.push(column);
      nearby.push(column);
    }
    column.points.set(key, point);
  }
  return columns;
}

/** Returns the flowsheet of the tests that have a value since `sinceMs`. */
export function buildFlowsheet(chart: Chart, tests: Test[], sinceMs: number, isAbnormalOnly: boolean): Flowsheet {
  const shown = tests.filter((test) => latest(test).date.ms >= sinceMs
    && (!isAbnormalOnly || test.points.some((point) => point.date.ms >= sinceMs && isAlarming(point))));
  const panelsByRecord = new Map(chart.category("results").filter(({ voided }) => !voided).toReversed()
    .flatMap(({ recordId, title, results }) => (results.length > 1 ? results.filter((row) => row.recordId !== recordId).map((row) => [row.recordId, title] as const) : [])));
  const panelOf = ({ points }: Test) => panelsByRecord.get(points.findLast(({ recordId }) => panelsByRecord.has(recordId))?.recordId ?? "") ?? "";
  const sizes = groupBy(shown, panelOf);
  const groupOf = (test: Test) => (sizes.get(panelOf(test))!.length > 1 ? panelOf(test) : "");
  const comesLast = ([name, [first]]: [string, Test[]]) => Number(!name && levelOf(leadingPoint(first)) !== "critical");
  return { columns: columnsOf(shown), panels: [...groupBy(byUrgency(shown), groupOf)].sort((a, b) => comesLast(a) - comesLast(b)) };
}

/** Returns the newest recorded range, in the unit of its row. */
export function rowRange({ points }: Pick<Test, "points">, format: (limit: number) => string): string {
  const { low = null, high = null, referenceRange = "", isConverted } = points.findLast((point) => point.referenceRange) ?? {};
  const [from, to] = [low, high].map((limit) => (limit === null ? "" : format(Number(limit.toPrecision(6)))));
  // A range that was recorded as "<5" keeps its own words, because its limit is not normal.
  const comparator = /^[<>]=?/.exec(referenceRange)?.[0];
  if (isConverted && (comparator || (!from && !to))) return (from || to) && `${comparator}${from || to}`;
  if (comparator || (!from && !to)) return referenceRange;
  return from && to ? `${from}–${to}` : from ? `≥ ${from}` : `≤ ${to}`;
}
