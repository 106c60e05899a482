// Condenses a chart's new records into events, the most important first. For example, one blood draw is one event.

import { DAY_MS } from "./calendar.ts";
import { recordedName } from "./datatypes.ts";
import { distinct, groupBy, list, object, select, text } from "./elements.ts";
import { isAlarming, leadingPoint, levelOf } from "./ranking.ts";
import { dischargeMs, isStay } from "./stays.ts";
import type { Chart, ChartRecord, ClinicalDate, Entry, SeriesPoint, Test } from "./types.ts";

const KINDS = ["critical", "stay", "abnormal", "report", "allergies", "problems", "medications", "procedures", "visit", "results", "immunizations"] as const;
const LISTED_KINDS = ["allergies", "problems", "medications", "procedures", "results", "immunizations"] as const;
const LATEST_PERIOD_MS = 30 * DAY_MS;
/** `ingest/letters_notice.py` sends this notice to the patient. It says nothing about her health. */
const CONSENT_NOTICE = "Your consent now includes ordinary letters";

export interface ChartEvent<R extends ChartRecord = ChartRecord> {
  kind: (typeof KINDS)[number];
  /** The records of the event. The first gives its source. */
  entries: Entry<R>[];
  date: ClinicalDate;
  /** A stay's reason, a report's name, or the names of the entries. */
  titles: string[];
  /** A stay's outcome, or a report's conclusion. */
  detail: string;
  /** The alarming values of a blood draw, the critical ones first. */
  values: { test: Test; point: SeriesPoint }[];
}

export const isPatientNotice = ({ type, record }: Entry): boolean =>
  type === "Communication" && recordedName(object(record.resource).topic).startsWith(CONSENT_NOTICE);

function kindOf(entry: Entry): ChartEvent["kind"] | undefined {
  const { result, conclusion, status } = object(entry.record.resource);
  if (entry.voided || isPatientNotice(entry)) return undefined;
  if (entry.type === "Encounter") return ["planned", "cancelled"].includes(text(status)) ? undefined : isStay(entry) ? "stay" : "visit";
  // The values of a panel are events of their own.
  if (entry.type === "DiagnosticReport") return list(result).length && !text(conclusion) ? undefined : "report";
  if (entry.category === "documents" || entry.type === "ImagingStudy") return entry.nested ? undefined : "report";
  return entry.type === "Medication" ? undefined : LISTED_KINDS.find((kind) => kind === entry.category);
}

/** Returns a test for the entries of the month up to the newest one. It serves a reader for whom nothing is new. */
export function latestPeriod(chart: Chart, nowMs: number): (entry: Entry) => boolean {
  const newestMs = chart.entries.find((entry) => entry.date && entry.sortMs <= nowMs && kindOf(entry))?.sortMs ?? Infinity;
  const endMs = (entry: Entry) => (isStay(entry) && dischargeMs(entry)) || entry.sortMs;
  return (entry) => entry.date !== null && endMs(entry) >= newestMs - LATEST_PERIOD_MS;
}

/** A critical value counts even if a later one has followed it. An abnormal value counts only while it stands for its test. */
function alarmingDraws<R extends ChartRecord>(chart: Chart<R>, isNew: (entry: Entry<R>) => boolean): ChartEvent<R>[] {
  const values = chart.flowsheet.flatMap((test) => {
    const leading = leadingPoint(test);
    const newPoints = test.points.filter((point) => (point === leading ? isAlarming(point) : levelOf(point) === "critical") && isNew(chart.entry(point.recordId)!));
    return distinct([newPoints.findLast((point) => levelOf(point) === "critical"), newPoints.at(-1)]).map((point) => ({ test, point: point! }));
  }).sort((a, b) => Number(levelOf(b.point) === "critical") - Number(levelOf(a.point) === "critical"));
  return [...groupBy(values, ({ point }) => `${point.source} ${point.date.day}`).values()].map((draw) => ({
    kind: levelOf(draw[0].point) === "critical" ? "critical" : "abnormal", values: draw, date: draw[0].point.date, titles: [], detail: "",
    entries: draw.map(({ point }) => chart.entry(point.recordId)!),
  }));
}

function eventOf<R extends ChartRecord>(kind: ChartEvent["kind"], entries: Entry<R>[]): ChartEvent<R> {
  const [{ record: { resource }, date, recorded, warnings, type }] = entries;
  const names = (path: string) => distinct(select(resource, path).map(recordedName));
  const reasons = type === "Encounter" ? distinct([...names("reasonCode"), ...names("diagnosis.condition")]) : [];
  const detail = type === "Encounter" ? names("hospitalization.dischargeDisposition").join(", ") : text(object(resource).conclusion);
  const isCritical = kind === "report" && warnings.some(({ code, severity }) => code === "result" && severity === "critical") && !list(object(resource).result).length;
  const titleOf = ({ title, status, negated }: Entry) => (status && (negated || !status.usual) && kind !== "stay" ? `${title} (${status.text})` : title);
  return { kind: isCritical ? "critical" : kind, entries, date: date ?? recorded, titles: reasons.length ? reasons : distinct(entries.map(titleOf)), detail, values: [] };
}

/** Returns the events among the entries that pass `isNew`: critical results, stays, abnormal results, reports, and then the rest. */
export function chartEvents<R extends ChartRecord>(chart: Chart<R>, isNew: (entry: Entry<R>) => boolean): ChartEvent<R>[] {
  const draws = alarmingDraws(chart, isNew);
  const reported = new Set(draws.flatMap(({ entries }) => entries));
  const drawTimes = new Set(draws.map(({ entries: [{ source, sortMs }] }) => `${source} ${sortMs}`));
  const isReported = (entry: Entry<R>) => reported.has(entry) || (kindOf(entry) === "results" && drawTimes.has(`${entry.source} ${entry.sortMs}`));
  const lines = [chart.problems, chart.allergies, chart.medications].flatMap(({ current, past, unconfirmed }) => [...current, ...unconfirmed, ...past.filter(({ isDenial }) => !isDenial)]);
  const listed = new Set(lines.flatMap((line) => line.entries));
  // "No known problems" is no new problem. A refuted entry is news, and its title says that it is refuted.
  const isAbsence = (entry: Entry<R>) => /^(Condition|AllergyIntolerance|Medication.+)$/.test(entry.type) && !entry.negated && !listed.has(entry);
  // The endpoint gives an order the time of the decision about it. Only that decision is news.
  const decided = new Set(lines.flatMap(({ medication, entries: history }) => history.filter((entry) =>
    medication?.decision && entry !== medication.decision.entry && entry.record.recordedMs === medication.decision.entry.record.recordedMs)));
  const entries = chart.entries.filter((entry) => !isReported(entry) && isNew(entry) && kindOf(entry) && !isAbsence(entry) && !decided.has(entry));
  const groups = groupBy(entries, (entry) => (LISTED_KINDS.some((kind) => kind === kindOf(entry)) ? `${kindOf(entry)} ${entry.source}` : entry));
  return [...draws, ...[...groups.values()].map((group) => eventOf(kindOf(group[0])!, group))]
    .sort((a, b) => KINDS.indexOf(a.kind) - KINDS.indexOf(b.kind) || b.date.ms - a.date.ms);
}
