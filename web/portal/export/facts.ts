// Proves what the ledger says about a patient's records at one height. The verifier derives the same facts from these
// receipts, with `facts_of` in client/documents/export_format.py.

import { fromBase64 } from "../../client/base64.js";
import { chainLinks, partOf, standings } from "../../client/chart.js";
import { stateKey, stateValue } from "../../client/codec.js";
import { Refused } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { fromHex } from "../../msgpack.js";
import { verifyReceipt } from "../../receipt.js";

const STATUSES = ["current", "unconfirmed", "hidden"] as const;
const BLANK = "00".repeat(32);

export type Status = (typeof STATUSES)[number] | "superseded";

interface LedgerRecord {
  compartment: string;
  also: string[];
  epoch: number;
  author: string;
  bundle: string;
  envelope: string;
  anchored_ms: number;
}

interface Tombstone {
  epoch: number;
  until_ms: number;
  spared: string[];
}

export interface Facts {
  record: LedgerRecord;
  isErased: boolean;
  isFinished: boolean;
  /** The basis on which the record's bundle was written. */
  written: unknown;
  later: string | null;
}

/** Reads the state at one height, and keeps each verified receipt in base64. */
export class Receipts {
  readonly kept: string[] = [];
  readonly #session: Session;
  readonly #genesis: unknown;
  readonly #height: number;
  readonly #values = new Map<string, Promise<unknown>>();
  readonly #sealed = new Set<string>();

  constructor(session: Session, genesis: unknown, height: number) {
    this.#session = session;
    this.#genesis = genesis;
    this.#height = height;
  }

  state<T>(name: string, ...parts: string[]): Promise<T | null> {
    const key = stateKey(name, ...parts);
    if (!this.#values.has(key)) this.#values.set(key, this.#prove(name, key));
    return this.#values.get(key) as Promise<T | null>;
  }

  async #prove(name: string, key: string): Promise<unknown> {
    const { receipt } = await this.#session.rpc.gathered("receipt.get", { kind: "state", key, height: this.#height });
    const proved = await verifyReceipt(fromBase64(receipt), this.#genesis, null, this.#sealed as never).catch((error: Error) => {
      throw new Refused("receipt.invalid", error.message);
    }) as { key?: string; height?: number; value?: string | null };
    if (proved.key !== key || proved.height !== this.#height) throw new Refused("receipt.invalid", "the node sent a receipt for another key or height");
    this.kept.push(receipt);
    return typeof proved.value === "string" ? stateValue(name, fromHex(proved.value)) : null;
  }
}

/** Returns the facts about a record, or null if it is newer than the receipts. */
export async function factsOf(receipts: Receipts, patient: string, id: string): Promise<Facts | null> {
  const record = await receipts.state<LedgerRecord>("record", id);
  if (!record) return null;
  const [compartment, bundle, written, version, isErased] = await Promise.all([
    receipts.state<{ patient: string }>("compartment", record.compartment),
    receipts.state<{ count: number; anchored: number }>("bundle", record.author, record.bundle),
    receipts.state("written", record.author, record.bundle),
    receipts.state<{ later: string | null }>("version", id),
    erased(receipts, patient, record),
  ]);
  if (compartment?.patient !== patient) throw new Refused("rpc.remote_error", `record ${id} belongs to another patient`);
  const isFinished = bundle !== null && bundle.anchored === bundle.count;
  return { record, isErased, isFinished, written, later: version?.later ?? null };
}

/** A restored erasure spares the records that were added while the ledger lacked it. An id of zeros says so. */
const sparesAsLater = (stone: Tombstone, record: LedgerRecord): boolean =>
  record.anchored_ms > stone.until_ms && stone.spared.includes("00".repeat(16));

async function erased(receipts: Receipts, patient: string, record: LedgerRecord): Promise<boolean> {
  const covers = async (name: string, id: string, applies: (stone: Tombstone) => boolean) =>
    ((await receipts.state<{ stones: Tombstone[] }>(name, id))?.stones ?? []).some((stone) => applies(stone) && !stone.spared.includes(record.author));
  const covered = await Promise.all([
    covers("erased_patient", patient, () => true),
    covers("erased_compartment", record.compartment, (stone) => record.epoch <= stone.epoch && !sparesAsLater(stone, record)),
    ...record.also.map((further) => covers("erased_compartment", further, (stone) => record.anchored_ms <= stone.until_ms)),
  ]);
  return record.envelope === BLANK || covered.includes(true);
}

/** Returns the status of each readable record. An unconfirmed record never supersedes a confirmed one. */
export function statusesOf(facts: Map<string, Facts>): Map<string, Status> {
  const readable = new Map([...facts].filter(([, known]) => known.isFinished && !known.isErased));
  const corrections = new Map([...facts].flatMap(([id, { later }]) => (later === null ? [] : [[id, later] as const])));
  const authors = new Map([...readable].map(([id, { record }]) => [id, record.author]));
  const later = new Map<string, string>([...corrections, ...chainLinks(corrections, authors)]);
  const bases = standings(new Map([...facts].map(([id, { written }]) => [id, written])), later);
  const ranks = new Map<string, number>([...readable.keys()].map((id) => [id, partOf(bases.get(id))]));
  return new Map([...ranks].map(([id, rank]) => {
    let after = later.get(id);
    while (after !== undefined && (ranks.get(after) ?? STATUSES.length) > rank) after = later.get(after);
    return [id, after === undefined ? STATUSES[rank]! : "superseded"];
  }));
}
