// What a slip says: the doctor's prescription with its limits, and what pharmacies gave. Opened as document.py seals it.

import { decrypt } from "consilium-web/client/boxes.js";
import { prefixOf, tagged } from "consilium-web/client/hash.js";
import { Refused } from "consilium-web/client/refused.js";
import { sodium } from "consilium-web/client/sodium.js";
import { Malformed, Reader, fromHex, join, packed, toHex, whole } from "consilium-web/msgpack.js";

const VERSION = 1;
const NONCE_BYTES = 24;
const OPEN_BYTES_MAX = 1024 * 1024;
const WORD_CHARS_MAX = 200;
const TEXT = "consilium/prescription/text/1";
const NOTE = "consilium/prescription/note/1";
const SIGNATURE_BYTES = 64;
const UNSIGNED = new Uint8Array(SIGNATURE_BYTES);

// ---- shapes, in the order of document.py

const id = (r) => toHex(r.bin(16, 16));
const key = (r) => toHex(r.bin(32, 32));
const word = (r) => r.str(WORD_CHARS_MAX);
const words = (r) => r.array(word, 16);
const count = (r) => Number(r.uint());
const maybe = (read) => (r) => r.optional(read);
const structure = (fields) => (r) => {
  r.fields(Object.keys(fields).length);
  return Object.fromEntries(Object.entries(fields).map(([name, read]) => [name, read(r)]));
};
const resource = (r) => r.bin(OPEN_BYTES_MAX);

/** Amounts stay as they are written: "2.5". */
const prescription = structure({ bundle: resource, request: word, patient: words, medicine: word, products: words, amount: maybe(word), unit: word,
  repeats: count, everyDays: count, written: word, firstDay: maybe(word), lastDay: maybe(word), maySubstitute: (r) => r.bool(), category: word,
  country: word, replaces: maybe(word) });
const limits = structure({ total: word, portion: word, unit: word, fromMs: count, untilMs: count, everyDays: count, fills: count, transfers: count,
  restUntilMs: maybe(count), maySubstitute: (r) => r.bool(), zone: word, rules: words });
const text = structure({ key, clinic: id, doctor: id, doctorKey: key, signedMs: count, prescription, limits,
  signature: (r) => r.bin(SIGNATURE_BYTES, SIGNATURE_BYTES) });
const dispense = structure({ id: word, patient: words, products: words, amount: maybe(word), unit: word, resource });
const entry = structure({ act: word, pharmacy: id, pharmacyKey: key, timeMs: count, amount: word, dispenses: (r) => r.array(dispense, 64),
  resources: key, signature: (r) => r.bin(SIGNATURE_BYTES, SIGNATURE_BYTES) });
const note = structure({ entries: (r) => r.array((inner) => inner.withRaw(entry), 1024), resources: (r) => r.array((inner) => inner.array(resource, 64), 1024) });

/**
 * The text of a slip, and whether its signature is good. Whose key signed it, the ledger says.
 * @param {Uint8Array} documentKey @param {Uint8Array} sealed @param {string} chainId
 */
export async function openText(documentKey, sealed, chainId) {
  const raw = await unsealed(documentKey, sealed, TEXT);
  const found = read(raw, text);
  return { ...found, isSigned: isSigned(TEXT, chainId, "", raw, found.doctorKey, found.signature) };
}

/**
 * What was given, oldest first, as far as it is signed for the slip with this key.
 * @param {Uint8Array} documentKey @param {Uint8Array} sealed @param {string} chainId @param {string} slipKey
 */
export async function openNote(documentKey, sealed, chainId, slipKey) {
  const { entries } = read(await unsealed(documentKey, sealed, NOTE), note);
  return entries.filter((one) => isSigned(NOTE, chainId, slipKey, one.raw, one.pharmacyKey, one.signature));
}

/** Where the doctor's key stands in a text: behind its head, the slip's key, and two ids. */
const KEY_AT = 1 + 34 + 18 + 18 + 2;

/** What a text says that is not signed yet. @param {Uint8Array} raw */
export const readDraft = (raw) => read(raw, text);

/** The text with a doctor's key and signature. @param {Uint8Array} raw @param {string} chainId @param {import("consilium-web/client/wallet.js").Wallet} wallet */
export function signText(raw, chainId, wallet) {
  const made = Uint8Array.from(raw);
  made.set(fromHex(wallet.signingKey), KEY_AT);
  made.set(wallet.sign(signedDigest(TEXT, chainId, "", made)), made.length - SIGNATURE_BYTES);
  return made;
}

function read(raw, shape) {
  try {
    return whole(raw, OPEN_BYTES_MAX, shape);
  } catch (error) {
    throw error instanceof Malformed ? new Refused("prescription.text_differs", error.message) : error;
  }
}

// The signature comes last, and is signed as zeros.
const signedDigest = (tag, chainId, slipKey, raw) =>
  tagged(tag, [0x93], packed(fromHex(chainId)), packed(fromHex(slipKey)), raw.subarray(0, -SIGNATURE_BYTES), UNSIGNED);

const isSigned = (tag, chainId, slipKey, raw, signer, signature) =>
  sodium.crypto_sign_verify_detached(signature, signedDigest(tag, chainId, slipKey, raw), fromHex(signer));

async function unsealed(documentKey, sealed, tag) {
  if (sealed[0] > VERSION) throw new Refused("codec.newer_version", `the sealed text has version ${sealed[0]}`);
  const start = 1 + NONCE_BYTES;
  try {
    const plain = decrypt(documentKey, sealed.subarray(1, start), sealed.subarray(start), prefixOf(tag));
    const length = new Reader(plain).take(4).reduce((sum, byte) => 256 * sum + byte, 0);
    return await unpacked(plain.subarray(4, 4 + length));
  } catch (error) {
    throw new Refused("prescription.text_differs", error.message);
  }
}

/** What was compressed by zlib, and no more than a text may have. */
async function unpacked(bytes) {
  const parts = [];
  let size = 0;
  for await (const part of new Blob([bytes]).stream().pipeThrough(new DecompressionStream("deflate"))) {
    size += part.length;
    if (size > OPEN_BYTES_MAX) throw new Malformed("it is too long");
    parts.push(part);
  }
  return join(...parts);
}
