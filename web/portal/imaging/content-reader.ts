// Reads a study's content records with a wallet. One access decision covers many records, so scrolling adds nothing to the log.

import { request, stream } from "../../client/reading.js";
import { NAMED_RECORDS_MAX } from "../records/limits.ts";
import type { ChartSource } from "../records/source.ts";

/** A decision is valid for 15 minutes, and a download must end within them. */
const DECISION_REUSE_MS = 12 * 60_000;
const CACHED_RECORDS_MAX = 16;

export class ContentReader {
  readonly #source: ChartSource;
  readonly #recordIds: string[];
  readonly #decisions = new Map<number, { requestedMs: number; decision: ReturnType<typeof request> }>();
  readonly #cache = new Map<string, Blob>();

  constructor(source: ChartSource, recordIds: string[]) {
    this.#source = source;
    this.#recordIds = recordIds;
  }

  /** Returns a record's verified content. */
  async read(recordId: string): Promise<Blob> {
    const content = this.#cache.get(recordId) ?? await this.#download(recordId);
    this.#cache.delete(recordId);
    this.#cache.set(recordId, content);
    for (const oldest of [...this.#cache.keys()].slice(0, -CACHED_RECORDS_MAX)) this.#cache.delete(oldest);
    return content;
  }

  async #download(recordId: string): Promise<Blob> {
    const { session, purpose } = this.#source;
    const start = NAMED_RECORDS_MAX * Math.floor(this.#recordIds.indexOf(recordId) / NAMED_RECORDS_MAX);
    let access = this.#decisions.get(start);
    if (!access || Date.now() - access.requestedMs > DECISION_REUSE_MS) {
      access = { requestedMs: Date.now(), decision: request(session, { records: this.#recordIds.slice(start, start + NAMED_RECORDS_MAX) }, purpose) };
      this.#decisions.set(start, access);
    }
    try {
      const parts: BlobPart[] = [];
      for await (const piece of (await stream(session, recordId, purpose, await access.decision)).pieces) parts.push(piece as Uint8Array<ArrayBuffer>);
      return new Blob(parts);
    } catch (error) {
      this.#decisions.delete(start); // The next attempt must not depend on a decision that has failed or ended.
      throw error;
    }
  }
}
