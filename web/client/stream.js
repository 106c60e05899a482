// The payload of an envelope: libsodium's secretstream in chunks of 64 KiB, padded so that its length says little. What
// comes out is provisional until `finish`: only then was the last chunk seen.

import { join } from "../msgpack.js";
import { require } from "./refused.js";
import { sodium } from "./sodium.js";

const CHUNK_BYTES = 64 * 1024;
const OVERHEAD_BYTES = 17;
export const HEADER_BYTES = 24;
const LENGTH_BYTES = 8;
const PADDED_BYTES_MIN = 256;

/** Padmé (Nikitin et al., PoPETs 2019): at most 12 % more, so that few lengths are told apart. */
export function paddedSize(payloadBytes) {
  const length = BigInt(LENGTH_BYTES + payloadBytes);
  const exponent = length.toString(2).length - 1;
  const mask = (1n << BigInt(exponent - exponent.toString(2).length)) - 1n;
  return Math.max(PADDED_BYTES_MIN, Number((length + mask) & ~mask));
}

export class StreamOpening {
  #state = null;
  #pending = [];
  #size = 0;
  #opened = 0;
  #given = 0;
  #problem = null;
  /** How many sealed bytes were opened. */
  taken = 0;

  /**
   * `opened` is given the sealed bytes of every part that was good.
   * @param {Uint8Array} key @param {Uint8Array} associated @param {number} length of the payload, as its author says
   * @param {(sealed: Uint8Array) => void} opened
   */
  constructor(key, associated, length, opened) {
    this.key = key;
    this.associated = associated;
    this.length = length;
    this.opened = opened;
    this.padded = paddedSize(length);
  }

  /**
   * The payload of all chunks that are complete with this piece. What was good before a damage is given first; then the
   * damage refuses.
   * @param {Uint8Array} piece @returns {Uint8Array}
   */
  take(piece) {
    this.#pending.push(piece);
    this.#size += piece.length;
    const opened = [];
    try {
      if (this.#problem) throw this.#problem;
      for (let wanted = this.#next(); wanted && this.#size >= wanted; wanted = this.#next()) {
        const bytes = this.#cut(wanted);
        if (this.#state) opened.push(this.#open(bytes));
        else this.#state = sodium.crypto_secretstream_xchacha20poly1305_init_pull(bytes, this.key);
        this.taken += bytes.length;
        this.opened(bytes);
      }
      require(this.#next() || !this.#size, "sealing.damaged", "the stream goes on after its end");
    } catch (error) {
      this.#problem = error;
      if (!opened.length) throw error;
    }
    return join(...opened);
  }

  /** Forget what came of a chunk that is not complete, or not good: it comes again, from `taken` on. */
  cutOff() {
    [this.#pending, this.#size, this.#problem] = [[], 0, null];
  }

  /** Whether the last chunk was opened. */
  get isWhole() {
    return this.#next() === 0;
  }

  /** Refuses where not all has come. */
  finish() {
    if (this.#problem) throw this.#problem;
    require(this.isWhole, "sealing.damaged", "the stream is truncated");
  }

  #next() {
    if (!this.#state) return HEADER_BYTES;
    const left = this.padded - this.#opened;
    return left && Math.min(CHUNK_BYTES, left) + OVERHEAD_BYTES;
  }

  #cut(size) {
    const all = this.#pending.length === 1 ? this.#pending[0] : join(...this.#pending);
    this.#pending = [all.subarray(size)];
    this.#size -= size;
    return all.subarray(0, size);
  }

  #open(chunk) {
    const found = sodium.crypto_secretstream_xchacha20poly1305_pull(this.#state, chunk, this.associated);
    require(found, "sealing.damaged", "a chunk's authentication tag does not match");
    const isFirst = this.#opened === 0;
    const last = this.#opened + found.message.length === this.padded;
    const tag = last ? sodium.crypto_secretstream_xchacha20poly1305_TAG_FINAL : sodium.crypto_secretstream_xchacha20poly1305_TAG_MESSAGE;
    require(found.tag === tag, "sealing.damaged", "the stream does not end where its length demands");
    let plain = found.message;
    if (isFirst) {
      const length = plain.subarray(0, LENGTH_BYTES).reduce((sum, byte) => 256 * sum + byte, 0);
      require(length === this.length, "sealing.damaged", "the payload is not as long as its author's header says");
      plain = plain.subarray(LENGTH_BYTES);
    }
    const payload = plain.subarray(0, Math.max(0, this.length - this.#given));
    require(plain.subarray(payload.length).every((byte) => byte === 0), "sealing.damaged", "the padding is not zero");
    this.#given += payload.length;
    this.#opened += found.message.length;
    return payload;
  }
}
