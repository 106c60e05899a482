// Ranks a chart's results, problems and medicines, so that a summary can cut each list at its least important end.

import { DAY_MS } from "./calendar.ts";
import { type MedicationChange, medicationChanges } from "./medication-changes.ts";
import { awaitsReview, lastDischarge } from "./stays.ts";
import type { Chart, ChartRecord, ClinicalDate, DisplayOptions, ListItem, SeriesPoint, Test } from "./types.ts";

export type ResultLevel = "critical" | "abnormal" | "unflagged" | "normal";

const RANKS: Record<ResultLevel, number> = { critical: 0, abnormal: 1, unflagged: 1, normal: 2 };
const RECENT_RESULTS_MS = 92 * DAY_MS;
/** An order is stale if nothing has been recorded about its medicine for this long. */
const STALE_ORDER_MS = 2 * 365 * DAY_MS;
/** Without a stay or an earlier visit, a medicine is new or changed for this long. */
const RECENT_MEDICINES_MS = 30 * DAY_MS;

export const latest = ({ points }: Pick<Test, "points">): SeriesPoint => points[points.length - 1];

/** A value is normal only if its sender says so, or if it lies in a recorded range. */
export function levelOf({ interpretation, value, low, high, referenceRange }: SeriesPoint): ResultLevel {
  if (interpretation) return interpretation.level === "other" ? "unflagged" : interpretation.level;
  if (/^[<>](?! ?=)/.test(referenceRange) && (value === low || value === high)) return "unflagged";
  return value !== null && (low !== null || high !== null) && value >= (low ?? value) && value <= (high ?? value) ? "normal" : "unflagged";
}

export const isAlarming = (point: SeriesPoint): boolean => ["critical", "abnormal"].includes(levelOf(point));

/** Returns the value that stands for a test. It is the latest, unless that is unconfirmed, undated or cancelled, and would hide a more alarming one. */
export function leadingPoint(test: Test): SeriesPoint {
  const [newest, confirmed] = [latest(test), test.points.findLast((point) => point.confirmed && !point.isUndated && !point.isCancelled)];
  return confirmed && isAlarming(confirmed) && (!isAlarming(newest) || RANKS[levelOf(confirmed)] < RANKS[levelOf(newest)]) ? confirmed : newest;
}

/** A value without a date counts as old, unless it is alarming. */
const timeOf = (point: SeriesPoint): number => (point.isUndated && !isAlarming(point) ? 0 : point.date.ms);

/** Sorts critical tests first, then abnormal or unflagged ones, and then normal ones. Each rank begins with its newest result. */
export function byUrgency(tests: Test[]): Test[] {
  return tests.map((test) => ({ test, point: leadingPoint(test) }))
    .sort((a, b) => RANKS[levelOf(a.point)] - RANKS[levelOf(b.point)] || timeOf(b.point) - timeOf(a.point) || Number(isAlarming(b.point)) - Number(isAlarming(a.point)))
    .map(({ test }) => test);
}

/** Fills `rowCount` rows. It exceeds them for any critical value, and for abnormal values from the three months up to the newest result. */
export function cutResults(tests: Test[], rowCount: number): { shown: Test[]; omitted: Test[] } {
  const sinceMs = Math.max(...tests.map(latest).filter(({ isUndated }) => !isUndated).map(({ date }) => date.ms)) - RECENT_RESULTS_MS;
  const ranked = byUrgency(tests);
  const isRecent = (test: Test) => leadingPoint(test).date.ms >= sinceMs;
  const required = ranked.filter((test) => levelOf(leadingPoint(test)) === "critical" || (isAlarming(leadingPoint(test)) && isRecent(test)));
  const others = ranked.filter((test) => !required.includes(test));
  const shown = new Set([...required, ...others.slice(0, Math.max(0, rowCount - required.length))]);
  return { shown: ranked.filter((test) => shown.has(test)), omitted: ranked.filter((test) => !shown.has(test)) };
}

export const isMajor = ({ entries }: ListItem): boolean => entries.some(({ record }) => record.highlight?.is_major);

/** Returns the earliest date among the records that have the same status as a problem's line. */
export const onsetOf = (item: ListItem): ClinicalDate =>
  item.entries.findLast(({ date, status }) => date && status?.code === item.entry.status?.code)?.date ?? item.date;

/** Sorts major problems first. Each rank begins with its newest problem, and ends with those that have no date. */
export function rankProblems<R extends ChartRecord>(items: ListItem<R>[]): ListItem<R>[] {
  const isDated = ({ entries }: ListItem) => Number(entries.some(({ date }) => date));
  return items.toSorted((a, b) => Number(isMajor(b)) - Number(isMajor(a)) || isDated(b) - isDated(a) || onsetOf(b).ms - onsetOf(a).ms);
}

export interface RankedMedicine<R extends ChartRecord = ChartRecord> {
  item: ListItem<R>;
  state: "omitted" | "disputed" | "stale" | "added" | "changed" | "unchanged";
  /** The line before the stay or the last visit. */
  before?: ListItem<R>;
}

const MEDICINE_STATES: RankedMedicine["state"][] = ["omitted", "disputed", "stale", "added", "changed", "unchanged"];

/** Compares today's medicines with those before a recent stay, or else with those at the reader's last visit. */
export function recentChanges<R extends ChartRecord>(chart: Chart<R>, options: DisplayOptions & { nowMs: number }, lastVisitMs?: number): MedicationChange<R>[] {
  const stay = lastDischarge(chart, options.nowMs);
  const changes = medicationChanges(chart, stay?.startMs ?? Math.min(lastVisitMs ?? Infinity, options.nowMs - RECENT_MEDICINES_MS), options);
  const isReviewed = stay !== undefined && !awaitsReview(chart, options.nowMs);
  return changes.map((change) => (isReviewed && change.kind === "omitted" ? { ...change, kind: "unchanged" } : change));
}

/** Sorts discrepancies and stale orders first, then new and changed medicines. Each rank keeps the list's alphabetical order. */
export function rankMedicines<R extends ChartRecord>(items: ListItem<R>[], changes: MedicationChange<R>[], nowMs: number): RankedMedicine<R>[] {
  const changesByKey = new Map(changes.map((change) => [change.after.key, change]));
  return items.map((item): RankedMedicine<R> => {
    const { kind, before } = changesByKey.get(item.key) ?? {};
    if (kind === "omitted") return { item, state: kind };
    if (item.warnings.some(({ code }) => code === "contradiction")) return { item, state: "disputed" };
    if (item.entries.every(({ date }) => date && date.ms < nowMs - STALE_ORDER_MS)) return { item, state: "stale" };
    // A record without a date says when it was stored, and not when the medicine began.
    return { item, before, state: (kind === "added" || kind === "changed") && item.entry.date ? kind : "unchanged" };
  }).sort((a, b) => MEDICINE_STATES.indexOf(a.state) - MEDICINE_STATES.indexOf(b.state));
}
