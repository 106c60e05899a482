// Finds the listings and content records that must be erased with a record.

import { type Line, chartOf } from "./chart.js";
import { contentIdsIn, isPart, listingId } from "./content-ids.ts";
import { read } from "./reading.js";
import type { Session } from "./session.js";

const OUTAGE_CODES = /^(rpc\.|custodian\.stale|vault\.(behind|unavailable))/;

/** Returns the parts of all versions of these records. It reads the records only if their author has stored parts. */
export async function partsOf(session: Session, patient: string, recordIds: string[]): Promise<string[]> {
  const lines: Line[] = (await chartOf(session, patient)).filter((line) => !line.isErased);
  const partAuthors = new Map(lines.filter((line) => isPart(line.record)).map((line) => [line.record, line.author]));
  const [authors, versions] = [new Set(partAuthors.values()), new Set(recordIds)];
  for (const version of versions) {
    for (const { record, later } of lines) if (later && (record === version || later === version)) versions.add(record).add(later);
  }
  const owners = lines.filter((line) => versions.has(line.record) && authors.has(line.author) && !isPart(line.record));
  const parts = new Set(owners.filter((line) => partAuthors.get(listingId(line.record)) === line.author).map((line) => listingId(line.record)));
  for await (const { opened, withheld } of read(session, owners.map(({ record }) => (parts.has(listingId(record)) ? listingId(record) : record)))) {
    for (const { refusal } of withheld) if (OUTAGE_CODES.test(refusal.code)) throw refusal;
    for (const { payload, author } of opened as unknown as { payload: Uint8Array; author: string }[]) {
      for (const contentId of contentIdsIn(new TextDecoder().decode(payload))) if (partAuthors.get(contentId) === author) parts.add(contentId);
    }
  }
  return [...parts].filter((partId) => !recordIds.includes(partId));
}
