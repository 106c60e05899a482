// Whether a pack of a medicine is genuine, and recalled: by its maker's list, which nodes keep, and by what the ledger proves
// of its lot. The node that is asked learns which pack it was about.
//
//   const { verdict, day } = await verifyPack(session, "(01)09521001123457(21)7RKX2M");

import { bigEndian, fromHex, join, toHex } from "../msgpack.js";
import { stateKey } from "./codec.js";
import { tagged } from "./hash.js";
import { fetchLetter } from "./letters.js";
import { require } from "./refused.js";
import { sodium } from "./sodium.js";

const PREFIX_DIGITS = [12, 11, 10, 9, 8, 7, 6, 5, 4];
const FOUND_BYTES = 6;
const ENTRY_BYTES = FOUND_BYTES + 16 + 4;
const CHUNK_PACKS = 240;
const PAGES_MAX = 100_000;
const FIXED = { "01": 14, "11": 6, "13": 6, "15": 6, "17": 6 };
const ascii = (text) => new TextEncoder().encode(text);

/**
 * Product and serial number in a code: what a scanner reads, what is printed beside it, a GS1 Digital Link, or the note from a
 * pharmacy. Refuses `supply.bad_code`, `supply.no_serial`, `supply.bad_check_digit`.
 * @param {string} text @returns {{gtin: string, serial: string}}
 */
export function readPack(text) {
  require(!/^\s*\d{8,14}\s*$/.test(text), "supply.no_serial", text);
  const link = /\/01\/(\d{8,14})(?:\/(?:22|10)\/[^/?#]+)*(?:\/21\/([^/?#\s]+))?/.exec(text);
  const fields = link ? { "01": link[1], "21": link[2] && decodeURIComponent(link[2]) } : text.includes("(") ? bracketed(text) : elements(text);
  require(fields["01"], "supply.bad_code", text.slice(0, 80));
  require(fields["21"], "supply.no_serial", text.slice(0, 80));
  const gtin = fields["01"].padStart(14, "0");
  const sum = [...gtin].reduce((total, digit, i) => total + Number(digit) * (i % 2 ? 1 : 3), 0);
  require(/^\d{14}$/.test(gtin) && sum % 10 === 0, "supply.bad_check_digit", gtin);
  return { gtin, serial: fields["21"] };
}

const bracketed = (text) => Object.fromEntries([...text.matchAll(/\((\d{2,4})\)([^(]*)/g)].map(([, name, value]) => [name, value.trim()]));

/** @returns {Record<string, string>} */
function elements(text) {
  /** @type {Record<string, string>} */
  const fields = {};
  for (let rest = text.trim().replace(/^\][A-Za-z]\d/, ""); rest; ) {
    const name = rest.slice(0, 2);
    const end = FIXED[name] === undefined ? rest.indexOf("\x1d") : 2 + FIXED[name];
    fields[name] = rest.slice(2, end < 0 ? undefined : end);
    rest = end < 0 ? "" : rest.slice(end).replace(/^\x1d/, "");
  }
  return fields;
}

/**
 * What is so with a pack. `verdict` is `fine`, `sold`, `recalled`, `expired`, `stopped`, `removed`, `unlisted`,
 * `capsLock` (only the case of its letters differs from a listed pack) or `unknown`: nobody in this network makes it. `who` has it, or sold it last, on `dayMs`.
 * @param {import("./session.js").Session} session @param {string} code
 * @returns {Promise<{verdict: string, gtin: string, serial: string, maker?: string, who?: string, dayMs?: number, untilMs?: number, sinceMs?: number}>}
 */
export async function verifyPack(session, code) {
  const { gtin, serial } = readPack(code);
  const maker = await makerOf(session, gtin);
  if (!maker) return { verdict: "unknown", gtin, serial };
  const entry = await entryOf(session, maker, gtin, serial);
  const inverted = serial.replace(/[a-z]/gi, (one) => (one < "a" ? one.toLowerCase() : one.toUpperCase()));
  for (const meant of entry ? [] : new Set([inverted, serial.toUpperCase()])) {
    if (meant !== serial && (await entryOf(session, maker, gtin, meant))) return { verdict: "capsLock", gtin, serial, maker };
  }
  if (!entry) return { verdict: "unlisted", gtin, serial, maker };
  const { value: lot, timeMs } = await session.stateAt("lot", entry.lot);
  require(lot, "supply.unknown", entry.lot);
  const party = lot.told === "never" ? null : partyOf(await session.state("chunk", entry.lot, Math.floor(entry.place / CHUNK_PACKS)), entry.place % CHUNK_PACKS);
  const hasExpiry = lot.until_ms % 86_400_000 !== 1; // A lot without an expiry date ends 1 ms after midnight.
  const known = { gtin, serial, maker, untilMs: hasExpiry ? lot.until_ms : undefined, who: party?.state === "sent" ? undefined : party?.who, dayMs: party?.day ? party.day * 86_400_000 : undefined };
  const parts = await Promise.all(lot.made_of.map((one) => session.state("lot", one)));
  const recalled = [lot, ...parts].find((one) => one?.recalled)?.recalled;
  if (recalled) return { ...known, verdict: "recalled", sinceMs: recalled.since_ms };
  if (timeMs >= lot.until_ms) return { ...known, verdict: "expired" };
  if (party?.state === "sold") return { ...known, verdict: "sold" };
  if (party?.state === "stolen" || party?.state === "suspect") return { ...known, verdict: "stopped" };
  return { ...known, verdict: ["destroyed", "used", "void"].includes(party?.state ?? "") ? "removed" : "fine" };
}

/** Who makes products that begin so, by the word of an issuer that still holds. */
async function makerOf(session, gtin) {
  const found = await Promise.all(PREFIX_DIGITS.map((digits) =>
    session.stateAt("maker", toHex(ascii(gtin.slice(1, 1 + digits).padEnd(12))))));
  for (const { value, timeMs } of found) {
    if (!value || timeMs >= value.not_after) continue;
    const issuer = await session.state("identity", value.issuer);
    if (issuer?.status === "active" && issuer.roles.includes("issuer")) return value.maker;
  }
  return null;
}

/** Which number of which lot a pack is, by its maker's list. */
async function entryOf(session, maker, gtin, serial) {
  const secret = tagged("consilium/supply-page-entry/1", ascii(gtin), ascii(serial));
  for (let number = 0; number < PAGES_MAX; number++) {
    const named = [fromHex(maker), ascii(gtin), bigEndian(number, 4)];
    const id = toHex(tagged("consilium/supply-page/1", ...named).subarray(0, 16));
    const page = await session.state("page", id);
    if (!page) return null;
    const door = sodium.crypto_sign_seed_keypair(tagged("consilium/supply-page-key/1", ...named));
    const reader = { identity: null, signingKey: toHex(door.publicKey), sign: (digest) => sodium.crypto_sign_detached(digest, door.privateKey) };
    const text = await fetchLetter(session, reader, stateKey("page", id), page.text);
    for (let at = 0; at + ENTRY_BYTES <= text.length; at += ENTRY_BYTES) {
      if (!secret.subarray(0, FOUND_BYTES).every((byte, i) => byte === text[at + i])) continue;
      const open = text.subarray(at + FOUND_BYTES, at + ENTRY_BYTES).map((byte, i) => byte ^ secret[FOUND_BYTES + i]);
      return { lot: toHex(open.subarray(0, 16)), place: new DataView(join(open.subarray(16)).buffer).getUint32(0) };
    }
  }
  return null;
}

/** Whose a pack is: a byte for each, or pairs of a byte and how many follow with it. */
function partyOf(chunk, place) {
  if (!chunk || place >= chunk.count) return null;
  if (chunk.packs.length === chunk.count) return chunk.parties[chunk.packs[place]];
  let end = 0;
  for (let i = 0; i < chunk.packs.length; i += 2) {
    end += chunk.packs[i + 1];
    if (place < end) return chunk.parties[chunk.packs[i]];
  }
  return null;
}
