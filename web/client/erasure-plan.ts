// Plans and sends the requests that erase records with their parts. It is the twin of `client/operations/charts/erasure_plan.py`.

import { chartOf } from "./chart.js";
import { CONDITIONAL, type Erasure, followUpId, followUpsOf, furtherId, newErasureId, remainingParts, series } from "./follow-ups.ts";
import type { Family, Selection } from "./record-family.ts";
import type { ChartLinks } from "./record-links.ts";
import { familyOf } from "./record-parts.ts";
import type { Session } from "./session.js";

const RECORDS_MAX = 64;
const VERSIONS_MAX = 32;

/** `batches` has the records of the main request and of each further one. `files` has those of each follow-up. */
export interface ErasurePlan {
  erasure: string;
  family: Family;
  selection: Selection;
  batches: string[][];
  files: string[][];
}

/** Divides records among requests in their order, keeping each chain of versions together. */
function batchesOf(chart: ChartLinks, recordIds: string[]): string[][] {
  const [batches, unplacedIds] = [[[]] as string[][], new Set(recordIds)];
  for (const recordId of unplacedIds) {
    const history = chart.history(recordId);
    for (let start = 0; start < history.length; start += VERSIONS_MAX) {
      const chain = history.slice(start, start + VERSIONS_MAX).filter((id) => unplacedIds.delete(id));
      if (batches.at(-1)!.length + chain.length > RECORDS_MAX) batches.push([]);
      batches.at(-1)!.push(...chain);
    }
  }
  return batches;
}

/** Returns the ids of a chart's records that are not erased. */
export const livingIdsOf = async (session: Session, patient: string): Promise<Set<string>> =>
  new Set((await chartOf(session, patient)).filter((line) => !line.isErased).map((line) => line.record));

/** Finds what an erasure would take and leave. If the records are erased already, the plan has what the `earlier` erasures left of them. */
export async function planErasure(session: Session, patient: string, recordIds: string[], earlier: Erasure[]): Promise<ErasurePlan> {
  const repeated = earlier.filter(({ records }) => records?.some((id) => recordIds.includes(id)));
  const livingIds = repeated.length ? await livingIdsOf(session, patient) : new Set<string>();
  const family = await familyOf(session, patient, recordIds, repeated.flatMap((erasure) => remainingParts(earlier, erasure, livingIds)));
  const [{ chart }, selection, isOwn] = [family, family.select("erase"), session.identity === patient];
  const plan = { erasure: newErasureId(isOwn && family.isComplete ? "all-parts" : "known-parts"), family, selection };
  const isRepeated = !family.versions.length && selection.taken.length > 0 && recordIds.every((id) => chart.lines.has(id));
  // The ledger refuses an unknown or erased record, and nothing else must be erased then.
  if (!isRepeated && !recordIds.every((id) => chart.livingIds.has(id))) return { ...plan, batches: [recordIds], files: [] };
  const partIds = new Set(selection.taken.filter((id) => !family.versions.includes(id)));
  const files = [...(isOwn || isRepeated ? [] : partIds)].filter((id) => chart.typeOf(id) === "Binary")
    .flatMap((fileId) => batchesOf(chart, chart.withContent(fileId).filter((id) => partIds.delete(id)))).filter((batch) => batch.length);
  return { ...plan, batches: batchesOf(chart, [...family.versions, ...partIds]), files };
}

/** Returns batches of the originals that contain a category's records, but are filed in another category. */
export async function originalsOutside(session: Session, compartment: string): Promise<string[][]> {
  const lines = (await chartOf(session)).filter((line) => [line.compartment, ...line.also].includes(compartment));
  const { chart, originals } = await familyOf(session, session.identity, lines.map((line) => line.record));
  return batchesOf(chart, originals.flatMap((id) => chart.withContent(id))).filter((batch) => batch.length);
}

/** Requests the further erasures and the follow-ups. They go first, so that a repeated request finds the rest. */
export async function requestParts(session: Session, { erasure, patient, basis }: Pick<Erasure, "erasure" | "patient" | "basis">, further: string[][], files: string[][]): Promise<void> {
  const requests = [
    ...further.map((records, index) => ({ erasure: furtherId(erasure, index + 1), records, basis })),
    ...files.map((records, index) => ({ erasure: followUpId(erasure, session.identity, index + 1), records, basis: CONDITIONAL })),
  ];
  for (const request of requests) {
    if (!(await session.state("erasure", request.erasure))) await session.act("erasure.request", { ...request, patient, compartment: null, epoch: null });
  }
}

const isPending = ({ outcome }: Erasure): boolean => outcome === "pending";

/** Returns the further erasures and the follow-ups that belong to one of a patient's erasures. */
export const companionsOf = <Entry extends Erasure>(all: Entry[], erasure: Erasure): Entry[] =>
  [...series(all, (number) => furtherId(erasure.erasure, number)), ...followUpsOf(all, erasure)];

/** Contests an erasure, and whatever still waits to erase its parts. */
export async function contest(session: Session, all: Erasure[], erasure: Erasure): Promise<void> {
  for (const pending of [...companionsOf(all, erasure), erasure].filter(isPending)) await session.act("erasure.contest", { erasure: pending.erasure });
}

/** Carries out the session's own request. A file stays if a record that arrived in the meantime needs it or may need it. */
export async function carryOut(session: Session, all: Erasure[], erasure: Erasure): Promise<void> {
  const further = series(all, (number) => furtherId(erasure.erasure, number));
  for (const pending of [...further, erasure].filter(isPending)) await session.act("erasure.carry_out", { erasure: pending.erasure });
  for (const followUp of series(all, (number) => followUpId(erasure.erasure, session.identity, number)).filter(isPending)) {
    const { left } = (await familyOf(session, erasure.patient, [], followUp.records ?? [])).select("erase");
    if (!left.length) await session.act("erasure.carry_out", { erasure: followUp.erasure });
  }
}
