// A certificate of a vaccination: its file and its pictures, a part of it to show, and what it proves. The same as certificate.py,
// fields.py, pictures.py and checking.py, which say more.

import { bodyOf, resultOf, stateKey, stateValue } from "consilium-web/client/codec.js";
import { tagged } from "consilium-web/client/hash.js";
import { Refused, require } from "consilium-web/client/refused.js";
import { sodium } from "consilium-web/client/sodium.js";
import { Malformed, fromHex, join, packed, same, toHex, whole } from "consilium-web/msgpack.js";
import { verifyReceipt } from "consilium-web/receipt.js";

export const NAMES = ["name", "complete", "against", "born", "vaccine", "code", "dose", "day", "product", "lot", "place"];
/** What somebody at a door needs. */
export const ENTRY = ["name", "complete"];
const LEAVES = 16;
const VERSION = 1;
const FILE_BYTES_MAX = 3 * 1024 * 1024;
const RECEIPT_BYTES_MAX = 1024 * 1024;
const FIELD_CHARS_MAX = 600;
const MAGIC = "consilium vaccination certificate ";
const BEGINNING = "CONSILIUM:VACCINATION/";
const PART = /^([0-9]{1,2})\/([0-9]{1,2})\/([A-Z2-7]{8})\/([A-Z2-7]+)/;
const PART_CHARS_MAX = 1_900;
const PARTS_MAX = 40;
const MARK_CHARS = 8;
const LETTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
const CERTIFIES = new Set(["vaccination.certify", "vaccination.correct"]);

/**
 * @typedef {{place: number, salt: Uint8Array, text: string}} Field
 * @typedef {{secret: Uint8Array | null, shown: Field[], hidden: Uint8Array[], proof: Uint8Array, stood: Uint8Array | null}} Certificate
 * @typedef {{texts: Record<string, string>, institution: string, called: string, key: string, root: string, certifiedMs: number,
 *   stoodMs: number}} Checked
 */

const none = (detail) => new Refused("vaccination.no_certificate", detail);
const unproved = (detail) => new Refused("vaccination.not_proved", detail);

// ---- the file

const shape = (r) => {
  r.fields(6);
  r.uint();
  const secret = r.optional(() => r.bin(32, 32));
  const field = () => (r.fields(3), { place: Number(r.uint(BigInt(LEAVES - 1))), salt: r.bin(16, 16), text: r.str(FIELD_CHARS_MAX) });
  return { secret, shown: r.array(field, LEAVES), hidden: r.array(() => r.bin(32, 32), LEAVES), proof: r.bin(RECEIPT_BYTES_MAX),
    stood: r.optional(() => r.bin(RECEIPT_BYTES_MAX)) };
};

/** @param {Uint8Array} body @returns {Certificate} */
function decode(body) {
  require(body[0] !== 0x96 || body[1] <= VERSION, "codec.newer_version", "the certificate");
  try {
    return whole(Uint8Array.from(body), FILE_BYTES_MAX, shape);
  } catch (error) {
    if (error instanceof Malformed) throw none(error.message);
    throw error;
  }
}

const fieldOf = ({ place, salt, text }) => [BigInt(place), salt, text];
const encoded = ({ secret, shown, hidden, proof, stood }) =>
  packed([BigInt(VERSION), secret, shown.map(fieldOf), hidden, proof, stood]);

/** The bytes of a file. @param {Certificate} certificate */
export const written = (certificate) => join(new TextEncoder().encode(`${MAGIC}${VERSION}\n`), encoded(certificate));

/** A certificate from its file, or from a file of what a scanner read. @param {Uint8Array} bytes @returns {Promise<Certificate>} */
export async function read(bytes) {
  const text = new TextDecoder().decode(bytes.subarray(0, FILE_BYTES_MAX));
  if (!text.startsWith(MAGIC)) return readPictures(text);
  const end = bytes.indexOf(10);
  require(text.slice(MAGIC.length).startsWith(`${VERSION}\n`), "codec.newer_version", "the certificate");
  return decode(bytes.subarray(end + 1));
}

/** Whether it is one, whole or not. @param {Uint8Array} bytes */
export function isCertificate(bytes) {
  const text = new TextDecoder().decode(bytes.subarray(0, PART_CHARS_MAX)).trimStart();
  return text.startsWith(MAGIC) || text.toUpperCase().startsWith(BEGINNING);
}

/** What it says, by the names of the fields. @param {Certificate} certificate @returns {Record<string, string>} */
export const textsOf = ({ shown }) =>
  Object.fromEntries(shown.filter(({ place }) => place < NAMES.length).map(({ place, text }) => [NAMES[place], text]));

// ---- pictures

/** The texts of its QR codes. @param {Certificate} certificate @returns {Promise<string[]>} */
export async function pictures(certificate) {
  const bytes = await through(new CompressionStream("deflate"), encoded(certificate));
  const letters = base32(bytes);
  const count = Math.ceil(letters.length / PART_CHARS_MAX);
  require(count <= PARTS_MAX, "vaccination.no_certificate", `it takes ${count} pictures`);
  const size = Math.ceil(letters.length / count);
  return Array.from({ length: count }, (_, i) => `${BEGINNING}${i + 1}/${count}/${markOf(bytes)}/${letters.slice(i * size, (i + 1) * size)}`);
}

/**
 * The certificate of what was scanned, in any order. What is missing stands in the refusal as `missing`, with the `count` of all.
 * @param {string} scanned @returns {Promise<Certificate>}
 */
export async function readPictures(scanned) {
  const parts = scanned.slice(0, 2 * PARTS_MAX * PART_CHARS_MAX).replace(/\s+/g, "").toUpperCase().split(BEGINNING).slice(1).map((one) => PART.exec(one));
  if (!parts.length || parts.includes(null)) throw none("it is no code of a certificate, or cut off");
  const [, , count, mark] = parts[0];
  if (parts.some((one) => one[2] !== count || one[3] !== mark)) throw none("the pictures belong to several certificates");
  const found = new Map(parts.map((one) => [Number(one[1]), one[4]]));
  const places = Array.from({ length: Number(count) }, (_, i) => i + 1);
  const missing = places.filter((place) => !found.has(place));
  if (missing.length) throw Object.assign(none(`missing: ${missing.join(", ")} of ${count}`), { missing, count: Number(count) });
  const bytes = fromBase32(places.map((place) => found.get(place)).join(""));
  if (markOf(bytes) !== mark) throw none("a letter is wrong or missing");
  return decode(await through(new DecompressionStream("deflate"), bytes));
}

const markOf = (bytes) => base32(tagged("consilium/vaccination/picture/1", bytes)).slice(0, MARK_CHARS);

/** Bounded: what comes out of a picture is no longer than a file. */
async function through(stream, bytes) {
  const writer = stream.writable.getWriter();
  const given = writer.write(bytes).then(() => writer.close()).catch(() => {});
  const pieces = [];
  let size = 0;
  try {
    for (const reader = stream.readable.getReader(); ;) {
      const { done, value } = await reader.read();
      if (done) break;
      size += value.length;
      if (size > FILE_BYTES_MAX) throw none(`more than ${FILE_BYTES_MAX} bytes`);
      pieces.push(value);
    }
  } catch (error) {
    throw error instanceof Refused ? error : none("it is damaged");
  }
  await given;
  return join(...pieces);
}

function base32(bytes) {
  let [letters, value, bits] = ["", 0, 0];
  for (const byte of bytes) {
    value = ((value << 8) | byte) & 0xfff;
    for (bits += 8; bits >= 5; bits -= 5) letters += LETTERS[(value >> (bits - 5)) & 31];
  }
  return bits ? letters + LETTERS[(value << (5 - bits)) & 31] : letters;
}

function fromBase32(letters) {
  const bytes = new Uint8Array(Math.floor((letters.length * 5) / 8));
  let [at, value, bits] = [0, 0, 0];
  for (const letter of letters) {
    value = ((value << 5) | LETTERS.indexOf(letter)) & 0xfff;
    bits += 5;
    if (bits >= 8) {
      bits -= 8;
      bytes[at++] = (value >> bits) & 255;
    }
  }
  return bytes;
}

// ---- the tree of fields

/** A part of the tree: its hash, and the hashes that stand for what is hidden in it where only `kept` are shown. */
function part(shown, hidden, kept, start, end) {
  if (!shown.length) {
    const digest = hidden.shift();
    return digest ? { digest, hidden: [digest] } : null;
  }
  if (end - start === 1) {
    const leaf = tagged("consilium/vaccination/leaf/1", packed(fieldOf(shown[0])));
    return { digest: leaf, hidden: kept.has(start) ? [] : [leaf] };
  }
  const middle = (start + end) / 2;
  const left = part(shown.filter(({ place }) => place < middle), hidden, kept, start, middle);
  const right = left && part(shown.filter(({ place }) => place >= middle), hidden, kept, middle, end);
  if (!right) return null;
  const node = tagged("consilium/vaccination/node/1", left.digest, right.digest);
  const isKept = [...kept].some((place) => start <= place && place < end);
  return { digest: node, hidden: isKept ? [...left.hidden, ...right.hidden] : [node] };
}

/** @param {Certificate} certificate @param {Set<number>} [kept] */
function rooted({ shown, hidden }, kept = new Set()) {
  const others = [...hidden];
  const isInOrder = shown.every(({ place }, i) => i === 0 || shown[i - 1].place < place);
  const found = isInOrder ? part(shown, others, kept, 0, LEAVES) : null;
  if (!found || others.length) throw unproved("its fields do not belong together");
  return found;
}

/** With these fields alone, and without the secret. @param {Certificate} certificate @param {string[]} names @returns {Certificate} */
export function show(certificate, names) {
  const kept = new Set(names.map((one) => NAMES.indexOf(one)));
  const shown = certificate.shown.filter(({ place }) => kept.has(place));
  require(shown.length === kept.size, "vaccination.shown_only");
  return { ...certificate, secret: null, shown, hidden: rooted(certificate, kept).hidden };
}

// ---- what it proves

/**
 * What a certificate proves to who has the genesis file. Refuses `vaccination.*`.
 * @param {Certificate} certificate @param {any} genesis what `readGenesis` made of it @returns {Promise<Checked>}
 */
export async function check(certificate, genesis) {
  const proved = await verified(certificate.proof, genesis);
  const root = toHex(rooted(certificate).digest);
  const at = proved.code === "ok" ? proved.operations.findIndex(({ name, body }) => CERTIFIES.has(name) && bodyOf(name, fromHex(body)).root === root) : -1;
  if (at < 0) throw unproved("what it says is not what was certified");
  const { name, body } = proved.operations[at];
  const { key } = bodyOf(name, fromHex(body));
  const { called } = resultOf(name, fromHex(proved.results[at]));
  const { secret, stood } = certificate;
  if (secret && !same(sodium.crypto_sign_seed_keypair(secret).publicKey, fromHex(key))) throw unproved("the secret is another certificate's");
  const found = { texts: textsOf(certificate), institution: proved.sender, called, key, root, certifiedMs: proved.timeMs, stoodMs: proved.timeMs };
  if (!stood) return found;
  const later = await verified(stood, genesis);
  if (later.key !== stateKey("certificate", found.institution, key) || !later.value) throw unproved("the receipt of its state is about something else");
  requireStanding(stateValue("certificate", fromHex(later.value)), root);
  return { ...found, stoodMs: Math.max(later.timeMs, proved.timeMs) };
}

async function verified(receipt, genesis) {
  try {
    return await verifyReceipt(receipt, genesis);
  } catch (error) {
    if (!(error instanceof Malformed)) throw error;
    throw /another chain/.test(error.message) ? new Refused("vaccination.other_network", genesis.network) : unproved(error.message);
  }
}

function requireStanding(known, root) {
  require(known?.state !== "withdrawn", "vaccination.withdrawn");
  require(known && known.state === "standing" && known.root === root, "vaccination.corrected");
}

/**
 * The same, as of now: the ledger proves whether the institution still stands by it.
 * @param {import("consilium-web/client/session.js").Session} session @param {Checked} checked @returns {Promise<Checked>}
 */
export async function asOfNow(session, checked) {
  const { value, timeMs } = await session.stateAt("certificate", checked.institution, checked.key);
  requireStanding(value, checked.root);
  return { ...checked, stoodMs: Math.max(timeMs, checked.stoodMs) };
}
