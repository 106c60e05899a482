// What a patient writes to the clinic when booking: who, why, and where to call. No node learns it (letter.py).

import { decrypt, encrypt, sealTo } from "consilium-web/client/boxes.js";
import { prefixOf } from "consilium-web/client/hash.js";
import { Refused, require } from "consilium-web/client/refused.js";
import { sodium } from "consilium-web/client/sodium.js";
import { Reader, bigEndian, fromHex, join, packed, toHex, whole } from "consilium-web/msgpack.js";

const TAG = "consilium/visit/letter/1";
const VERSION = 1;
const BOX_BYTES = 80;
const NONCE_BYTES = 24;
const AROUND_BYTES = 1 + NONCE_BYTES + 16;
/** All letters have one of these lengths. */
const LENGTHS = [1_024 - BOX_BYTES, 4_096 - BOX_BYTES];
const OPEN_BYTES_MAX = 64 * 1024;
export const LINE_CHARS_MAX = 200;
export const REASON_CHARS_MAX = 1_500;

/** `patient` is the account on this network, where the clinic is to write into its chart; else empty.
 * @typedef {{name: string, born: string, contact: string, reason: string, patient: string}} Letter */

/** @param {Letter} letter @param {import("./keys.js").Slip} slip @param {string} clinic its encryption key */
export async function sealLetter({ name, born, contact, reason, patient }, slip, clinic) {
  const plain = await through(packed([name, born, contact, reason, patient ? fromHex(patient) : null]), new CompressionStream("deflate"));
  const size = LENGTHS.find((one) => one >= AROUND_BYTES + 4 + plain.length);
  require(size, "visit.bad_letter", `${plain.length} bytes, packed`);
  const filled = new Uint8Array(size - AROUND_BYTES);
  filled.set(join(bigEndian(plain.length, 4), plain));
  const nonce = sodium.randombytes_buf(NONCE_BYTES);
  return join(sealTo(fromHex(clinic), slip.letterKey), [VERSION], nonce, encrypt(slip.letterKey, nonce, filled, prefixOf(TAG)));
}

/** What the patient wrote. @param {Uint8Array} sealed @param {import("./keys.js").Slip} slip @returns {Promise<Letter>} */
export async function openLetter(sealed, slip) {
  const text = sealed.subarray(BOX_BYTES);
  require(text[0] <= VERSION, "codec.newer_version", `the letter has version ${text[0]}`);
  try {
    const start = 1 + NONCE_BYTES;
    const plain = decrypt(slip.letterKey, text.subarray(1, start), text.subarray(start), prefixOf(TAG));
    const length = new Reader(plain).take(4).reduce((sum, byte) => 256 * sum + byte, 0);
    const raw = await through(plain.subarray(4, 4 + length), new DecompressionStream("deflate"));
    return whole(raw, OPEN_BYTES_MAX, (r) => {
      r.fields(5);
      const [name, born, contact] = [1, 2, 3].map(() => r.str(LINE_CHARS_MAX));
      return { name, born, contact, reason: r.str(REASON_CHARS_MAX), patient: r.optional((inner) => toHex(inner.bin(16, 16))) ?? "" };
    });
  } catch (error) {
    throw new Refused("visit.bad_letter", error.message);
  }
}

/** @param {Uint8Array} bytes @param {CompressionStream | DecompressionStream} how */
async function through(bytes, how) {
  const parts = [];
  let size = 0;
  for await (const part of new Blob([/** @type {any} */ (bytes)]).stream().pipeThrough(how)) {
    size += part.length;
    require(size <= OPEN_BYTES_MAX, "visit.bad_letter", "it is too long");
    parts.push(part);
  }
  return join(...parts);
}
