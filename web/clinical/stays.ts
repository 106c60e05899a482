// Finds the hospital stays that have not ended.

import type { ChartRecord, Entry } from "./types.ts";

const STAY_CLASSES = new Set(["IMP", "ACUTE", "NONAC", "EMER", "OBSENC", "SS"]);
const OPEN_STATUSES = new Set(["arrived", "triaged", "in-progress", "onleave"]);

interface Encounter {
  status?: string;
  class?: { code?: string };
  period?: { end?: string };
  partOf?: unknown;
}

const encounterOf = (entry: Entry): Encounter => entry.record.resource as Encounter;

/**
 * Returns each institution's open stay. For example, a stay that began in March and has no discharge is not current
 * if the same hospital discharged the patient from a later inpatient stay in June.
 */
export function currentStays<R extends ChartRecord>(entries: Entry<R>[], nowMs: number): Entry<R>[] {
  const stays = entries.filter((entry) => entry.type === "Encounter" && !entry.voided && STAY_CLASSES.has(encounterOf(entry).class?.code ?? ""))
    .toSorted((first, second) => second.sortMs - first.sortMs);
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
