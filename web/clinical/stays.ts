// Finds the hospital stays that have not ended, and the one after which the medicines should be reconciled.

import { DAY_MS } from "./calendar.ts";
import { isReview } from "./decisions.ts";
import { object } from "./elements.ts";
import type { Chart, ChartRecord, Entry } from "./types.ts";

const STAY_CLASSES = new Set(["IMP", "ACUTE", "NONAC", "EMER", "OBSENC", "SS"]);
const OPEN_STATUSES = new Set(["arrived", "triaged", "in-progress", "onleave"]);
/** The list of medicines before an older stay says little about today's. */
const RECENT_MS = 90 * DAY_MS;

interface Encounter {
  status?: string;
  class?: { code?: string };
  period?: { end?: string };
  partOf?: unknown;
}

const encounterOf = (entry: Entry): Encounter => entry.record.resource as Encounter;

export const isStay = (entry: Entry): boolean => entry.type === "Encounter" && !entry.voided && STAY_CLASSES.has(encounterOf(entry).class?.code ?? "");

/**
 * Returns each institution's open stay. For example, a stay that began in March and has no discharge is not current
 * if the same hospital discharged the patient from a later inpatient stay in June.
 */
export function currentStays<R extends ChartRecord>(entries: Entry<R>[], nowMs: number): Entry<R>[] {
  const stays = entries.filter(isStay).toSorted((first, second) => second.sortMs - first.sortMs);
  const isOpen = (stay: Entry): boolean => {
    const { status = "", period } = encounterOf(stay);
    return OPEN_STATUSES.has(status) && !(Date.parse(period?.end ?? "") <= nowMs);
  };
  // A visit to the emergency department, or a part of a stay, can end while the stay continues.
  const endsEarlierStays = (stay: Entry): boolean => {
    const encounter = encounterOf(stay);
    return stay.confirmed && encounter.status === "finished" && encounter.class?.code === "IMP" && !encounter.partOf;
  };
  return [...Map.groupBy(stays, (stay) => stay.source).values()]
    .flatMap((ownStays) => ownStays.find((stay) => isOpen(stay) || endsEarlierStays(stay)) ?? []).filter(isOpen);
}

export interface Stay {
  source: string;
  startMs: number;
  endMs: number;
}

/** Returns when a stay has ended, or undefined if that is not recorded. */
export const dischargeMs = (stay: Entry): number | undefined => Date.parse(encounterOf(stay).period?.end ?? "") || undefined;

/** Returns the latest recent stay that has ended. If it followed a transfer, it starts with the first admission. */
export function lastDischarge(chart: Chart, nowMs = Date.now()): Stay | undefined {
  const [last, ...earlierStays] = chart.category("encounters").filter((entry) => isStay(entry) && entry.confirmed && encounterOf(entry).status === "finished")
    .map((entry): Stay => ({ source: entry.source, startMs: entry.sortMs, endMs: dischargeMs(entry) ?? entry.sortMs }))
    .toSorted((first, second) => second.endMs - first.endMs);
  if (!last || last.endMs < nowMs - RECENT_MS) return undefined;
  return { ...last, startMs: earlierStays.reduce((startMs, stay) => (stay.endMs >= startMs ? Math.min(startMs, stay.startMs) : startMs), last.startMs) };
}

/** Returns whether no clinician has reviewed the medicines since a recent discharge. */
export function awaitsReview(chart: Chart, nowMs = Date.now()): boolean {
  const stay = lastDischarge(chart, nowMs);
  return stay !== undefined && !chart.entriesWhere(({ resource }) => isReview(object(resource)))
    .some(({ record, confirmed, sortMs }) => confirmed && sortMs >= stay.endMs && !record.isPatientSupplied);
}
