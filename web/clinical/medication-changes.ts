// Compares today's medication list with the list at an earlier time, such as an admission.

import { buildChart } from "./chart.ts";
import { decisionOf } from "./decisions.ts";
import { distinct, fold, object, text } from "./elements.ts";
import { strengthOf } from "./medications.ts";
import type { Chart, ChartRecord, DisplayOptions, Entry, ListItem } from "./types.ts";

export interface MedicationChange<R extends ChartRecord = ChartRecord> {
  /** "stop-reported" means that a record says that the medicine was stopped, although another keeps it on the list. */
  kind: "added" | "changed" | "stop-reported" | "stopped" | "unchanged";
  /** The line of the earlier list. An added medicine has none. */
  before?: ListItem<R>;
  /** Today's line, which is a past one if the medicine was stopped. */
  after: ListItem<R>;
}

const KIND_ORDER: MedicationChange["kind"][] = ["stop-reported", "stopped", "changed", "added", "unchanged"];

/** Returns a record as it probably was at an earlier time, or nothing if it did not apply yet. A chart has only the newest versions. */
function earlierRecord<R extends ChartRecord>({ record, type, date, sortMs }: Entry<R>, sinceMs: number): R[] {
  if (type === "Medication") return [record];
  const resource = object(record.resource);
  const isRecordedLater = record.recordedMs >= sinceMs;
  const isOfAdmissionDay = date?.precision === "day" && date.iso >= new Date(sinceMs).toISOString().slice(0, 10);
  if (sortMs >= sinceMs || (isOfAdmissionDay && isRecordedLater)) return [];
  const hasEndedSince = isRecordedLater && ["stopped", "cancelled", "on-hold"].includes(text(resource.status)) && !decisionOf(resource);
  return [hasEndedSince ? { ...record, resource: { ...resource, status: "active" } } : record];
}

function regimenOf({ medication }: ListItem): string {
  const shown = medication?.shown ?? [];
  const parts = [...shown.map(({ value }) => fold(value)), ...shown.map(({ title }) => strengthOf(title))];
  return JSON.stringify([medication?.isPaused, distinct(parts).toSorted()]);
}

/** Returns one row for each medicine that is current now, or was current at `sinceMs`. */
export function medicationChanges<R extends ChartRecord>(chart: Chart<R>, sinceMs: number, options: DisplayOptions): MedicationChange<R>[] {
  const earlierRecords = chart.category("medications").flatMap((entry) => earlierRecord(entry, sinceMs));
  const earlierLines = buildChart(earlierRecords, { ...options, nowMs: sinceMs }).medications.current;
  const { current, negated, past } = chart.medications;
  const matchedLines = new Set<ListItem<R>>();
  return [...current, ...negated, ...past].flatMap((after): MedicationChange<R>[] => {
    const before = earlierLines.find((line) => !matchedLines.has(line) && after.entries.some(({ recordId }) => recordId === line.entry.recordId));
    if (before) matchedLines.add(before);
    if (!current.includes(after)) return before ? [{ kind: "stopped", before, after }] : [];
    if (after.medication?.denial) return [{ kind: "stop-reported", before, after }];
    return [{ kind: !before ? "added" : regimenOf(before) === regimenOf(after) ? "unchanged" : "changed", before, after }];
  }).toSorted((a, b) => KIND_ORDER.indexOf(a.kind) - KIND_ORDER.indexOf(b.kind));
}
