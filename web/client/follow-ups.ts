// Finds the further erasures of the parts that an erasure did not include. It is the twin of `client/follow_ups.py`, which explains them.

import { fromHex, join, toHex } from "../msgpack.js";
import { listingId, withChecksum } from "./content-ids.ts";
import { newId } from "./session.js";
import { sodium } from "./sodium.js";

export const [CERTAIN, CONDITIONAL, SUSPECTED] = ["erasure-ordered", "no-longer-needed", "consent-withdrawn"];

/** An erasure's entry in the ledger, with its id. */
export interface Erasure {
  erasure: string;
  patient: string;
  requested_by: string;
  records: string[] | null;
  basis: string;
  outcome: string;
  carried_out_ms: number | null;
  holders: string[];
  attested: string[];
}

const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);
const hashedId = (...parts: Uint8Array[]): string => toHex(sodium.crypto_hash_sha256(join(...parts)).subarray(0, 16));

/** Generates an erasure's id, whose checksum tells the records' authors whether the request certainly names all parts. */
export const newErasureId = (coverage: "all-parts" | "known-parts"): string => withChecksum(utf8(`consilium/erasure-id/${coverage}`), newId());

/** Returns the id of a further erasure, for records that did not fit into the main one. They are numbered from 1. */
export const furtherId = (erasureId: string, number: number): string => hashedId(fromHex(erasureId + number.toString(16).padStart(8, "0")));

/** Returns the id of a requester's follow-up. They are numbered from 1, and a negative number counts backwards. */
export function followUpId(erasureId: string, requester: string, number: number): string {
  const step = BigInt(`0x${hashedId(utf8("consilium/erasure-follow-up/1"), fromHex(requester))}`);
  return BigInt.asUintN(128, BigInt(`0x${erasureId}`) + BigInt(number) * step).toString(16).padStart(32, "0");
}

/** Returns the erasures, among all of a patient's, whose ids continue a numbered series. */
export function series<Entry extends Erasure>(all: Entry[], idOf: (number: number) => string): Entry[] {
  const [byId, entries] = [new Map(all.map((entry) => [entry.erasure, entry])), [] as Entry[]];
  for (let entry = byId.get(idOf(1)); entry; entry = byId.get(idOf(entries.length + 1))) entries.push(entry);
  return entries;
}

/** Returns an erasure's follow-ups, by its requester and by the records' authors. */
export const followUpsOf = <Entry extends Erasure>(all: Entry[], { erasure, requested_by: requester, holders }: Erasure): Entry[] =>
  [...new Set([requester, ...holders])].flatMap((sender) => series(all, (number) => followUpId(erasure, sender, number)));

/** Returns the parts that an executed erasure has left. `livingIds` has the chart's records that are not erased. */
export function remainingParts(all: Erasure[], erasure: Erasure, livingIds: Set<string>): string[] {
  if (erasure.carried_out_ms === null) return [];
  const isAttested = erasure.holders.every((holder) => erasure.attested.includes(holder));
  const waiting = followUpsOf(all, erasure).filter(({ outcome, basis }) => outcome === "pending" && (basis !== CONDITIONAL || !isAttested));
  const listingIds = (erasure.records ?? []).filter((id) => !livingIds.has(id)).map(listingId);
  return [...new Set([...listingIds, ...waiting.flatMap(({ records }) => records ?? [])])].filter((id) => livingIds.has(id));
}
