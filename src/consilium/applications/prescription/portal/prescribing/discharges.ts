// Finds the hospital stay after which the medicines should be reconciled.

import { isReview } from "consilium-web/clinical/decisions.ts";
import type { PortalChart } from "consilium-web/portal/chart/context.ts";

const STAY_CLASSES = new Set(["IMP", "ACUTE", "NONAC", "EMER", "OBSENC", "SS"]);
/** The list before an older stay says little about today's. */
const RECENT_MS = 90 * 86_400_000;

interface Encounter {
  status?: string;
  class?: { code?: string };
  period?: { end?: string };
}

export interface Stay {
  source: string;
  startMs: number;
  endMs: number;
}

/** Returns the latest recent stay that has ended. If it followed a transfer, it starts with the first admission. */
export function lastDischarge(chart: PortalChart): Stay | undefined {
  const [last, ...earlierStays] = chart.entries.flatMap(({ type, confirmed, record, source, sortMs }): Stay[] => {
    const { status, class: setting, period } = record.resource as Encounter;
    const isDischarge = type === "Encounter" && confirmed && status === "finished" && STAY_CLASSES.has(setting?.code ?? "");
    return isDischarge ? [{ source, startMs: sortMs, endMs: Date.parse(period?.end ?? "") || sortMs }] : [];
  }).toSorted((first, second) => second.endMs - first.endMs);
  if (!last || last.endMs < Date.now() - RECENT_MS) return undefined;
  return { ...last, startMs: earlierStays.reduce((startMs, stay) => (stay.endMs >= startMs ? Math.min(startMs, stay.startMs) : startMs), last.startMs) };
}

/** Returns whether nobody has reviewed the medicines since a recent discharge. */
export function awaitsReview(chart: PortalChart): boolean {
  const stay = lastDischarge(chart);
  return stay !== undefined && !chart.entries.some(({ record, confirmed, sortMs }) =>
    confirmed && sortMs >= stay.endMs && !record.isPatientSupplied && isReview(record.resource));
}
