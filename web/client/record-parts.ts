// Reads as much of a chart as is needed to find what belongs to some records, as `client/operations/charts/parts.py` does.

import { readChart } from "./chart-reading.js";
import { type Line, chartOf } from "./chart.js";
import { isPart, listingId } from "./content-ids.ts";
import { LARGE, read, stream } from "./reading.js";
import { Family } from "./record-family.ts";
import { ChartLinks, type Header, type Links, linksOf } from "./record-links.ts";
import type { Session } from "./session.js";

const OUTAGE_CODES = /^(rpc\.|custodian\.stale|vault\.(behind|unavailable))/;
const RESOURCE_BYTES_MAX = 16 * 1024 * 1024;
const NAMED_OWN_RECORDS_MAX = 16;

/** A record never changes, so a patient's session reads each one once. That spares her quota. */
const knownLinks = new WeakMap<Session, Map<string, Links>>();

interface Part {
  asked?: unknown;
  opened: { record: string; header: Header; payload: Uint8Array }[];
  withheld: { record: string; refusal: { code?: string } }[];
}

/** Reads a patient's own records. A decision stores every ID that it names, so many records are requested by their compartments. */
export async function readOwn(session: Session, lines: Line[], recordIds: string[], told: (part: Part) => Promise<void> | void): Promise<void> {
  if (recordIds.length > NAMED_OWN_RECORDS_MAX) await readChart(session, lines, recordIds, { told });
  else for await (const part of read(session, recordIds)) await told(part);
}

async function linksOfLarge(session: Session, recordId: string, decision: unknown): Promise<Links> {
  const { header, bytes, pieces } = await stream(session, recordId, undefined, decision);
  const decoder = new TextDecoder();
  let text = "";
  if (bytes <= RESOURCE_BYTES_MAX) for await (const piece of pieces) text += decoder.decode(piece, { stream: true });
  return linksOf(header, text);
}

/** Finds everything that belongs to some records. The patient reads any of her records, and a representative those in the same categories. */
export async function familyOf(session: Session, patient: string, recordIds: string[], leftoverIds: string[] = []): Promise<Family> {
  const lines = await chartOf(session, patient);
  const [chart, known] = [new ChartLinks(lines, patient), knownLinks.get(session) ?? new Map<string, Links>()];
  if (session.identity === patient) knownLinks.set(session, known);
  const namedLines = [...chart.versions([...recordIds, ...leftoverIds])].map(chart.line);
  const [authors, compartments] = [new Set(namedLines.map((line) => line.author)), new Set(namedLines.map((line) => line.compartment))];
  const authoredIds = [...chart.livingIds].filter((id) => authors.has(chart.line(id).author));
  const unrequestedIds = new Set(chart.unreadIds().filter((id) =>
    session.identity === patient || [chart.line(id).compartment, ...chart.line(id).also].every((compartment) => compartments.has(compartment))));

  /** A used-up quota for reading stops an action only if that would hide a large file from the patient. */
  function unlessUnreadable(error: { code?: string }): void {
    if (!error.code || OUTAGE_CODES.test(error.code) || (error.code.startsWith("quota.") && authoredIds.some(isPart))) throw error;
  }

  async function readLinks(ids: Iterable<string>): Promise<void> {
    const listingOf = (id: string) => chart.byAuthorOf(id, [listingId(id)]).find((listing) => chart.livingIds.has(listing));
    const ownerById = new Map([...ids].filter((id) => unrequestedIds.delete(id)).map((id) => [listingOf(id) ?? id, id]));
    const note = (record: string, links: Links) => {
      chart.add(ownerById.get(record)!, links);
      known.set(record, links);
    };
    const told = async ({ asked, opened, withheld }: Part) => {
      for (const { record, header, payload } of opened) note(record, linksOf(header, new TextDecoder().decode(payload)));
      for (const { record, refusal } of withheld) {
        if (refusal.code === LARGE) await linksOfLarge(session, record, asked).then((links) => note(record, links), unlessUnreadable);
        else unlessUnreadable(refusal);
      }
    };
    const newIds = [...ownerById.keys()].filter((id) => !known.has(id));
    for (const id of ownerById.keys()) if (known.has(id)) note(id, known.get(id)!);
    if (session.identity === patient) await readOwn(session, lines, newIds, told);
    else for await (const part of read(session, newIds)) await told(part);
  }

  await readLinks(namedLines.map((line) => line.record)).catch(unlessUnreadable);
  await readLinks(authoredIds).catch(unlessUnreadable);
  const family = new Family(chart, recordIds, leftoverIds);
  // Only a file or a result can be shared with another author's record.
  if (!family.files.length && !family.results.length) return family;
  await readLinks(chart.livingIds).catch(unlessUnreadable);
  return new Family(chart, recordIds, leftoverIds);
}
