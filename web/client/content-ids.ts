// Recognises the records that charts do not list, from their ids alone. It is the twin of `client/content_ids.py`.

import { fromHex, join, toHex } from "../msgpack.js";
import { sodium } from "./sodium.js";

const RANDOM_DIGITS = 20;
const CHECKSUM_BYTES = 6;
const [CONTENT, LISTING] = ["consilium/content-id/1", "consilium/listing-id/1"].map((tag) => new TextEncoder().encode(tag));

/** Returns an id whose last six bytes are replaced by a checksum of the others. */
export function withChecksum(tag: Uint8Array, recordId: string): string {
  const prefix = recordId.slice(0, RANDOM_DIGITS);
  return prefix + toHex(sodium.crypto_hash_sha256(join(tag, fromHex(prefix))).subarray(0, CHECKSUM_BYTES));
}

/** Returns the id that a large record's listing has, if there is one. */
export const listingId = (recordId: string): string => withChecksum(LISTING, recordId);

/** Returns whether an id is that of a content record. */
export const isContent = (recordId: string): boolean => recordId === withChecksum(CONTENT, recordId);

/** Returns whether an id is that of a listing or a content record, which belong to another record. */
export const isPart = (recordId: string): boolean => recordId === listingId(recordId) || isContent(recordId);

/** Returns the content records that a record's text names. */
export const contentIdsIn = (text: string): string[] =>
  [...text.matchAll(/urn:consilium:content:([0-9a-f]{32})/g)].map(([, recordId]) => recordId).filter(isContent);
