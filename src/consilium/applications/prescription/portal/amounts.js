// How much was given of a prescription, and how much is left, in its unit: as amounts.py and finding.py count. Decimals are whole
// numbers of millionths here.

import { tagged } from "consilium-web/client/hash.js";

const WHOLE = 720_720n;
const ONE = 1_000_000n;
const SHARES = 1n << 64n;

/** @param {string} decimal such as "2.5", or "2E+1" */
export function millionths(decimal) {
  const [, sign, before, after = "", power = "0"] = /^(-?)(\d+)(?:\.(\d+))?(?:E([+-]?\d+))?$/i.exec(decimal) ?? [];
  if (before === undefined) throw new RangeError(`no amount: ${decimal}`);
  const places = 6 - after.length + Number(power);
  const value = places >= 0 ? BigInt(before + after) * 10n ** BigInt(places) : BigInt(before + after) / 10n ** BigInt(-places);
  return sign ? -value : value;
}

const least = (...some) => some.reduce((one, other) => (other < one ? other : one));

/** The parts that are gone on the chain once so much was given: a little less, by up to one tablet. */
function told(given, { total, portion }, documentKey) {
  if (given >= total) return (WHOLE * given) / total;
  const within = given % portion;
  const less = BigInt(`0x${[...tagged("consilium/prescription/less/1", documentKey).subarray(0, 8)].map((one) => one.toString(16).padStart(2, "0")).join("")}`);
  return (WHOLE * (given * SHARES - less * least(within, portion - within, ONE))) / (total * SHARES);
}

/**
 * What was given and what is left: by the note of pharmacies where that agrees with the ledger, else as the ledger counts.
 * @param {{left: number, over: number}} state @param {{total: string, portion: string}} limits
 * @param {{act: string, amount: string}[]} entries @param {Uint8Array} documentKey
 * @returns {{given: number, left: number, total: number}}
 */
export function counted(state, limits, entries, documentKey) {
  const [total, portion] = [millionths(limits.total), millionths(limits.portion)];
  const noted = entries.reduce((sum, one) => sum + (one.act === "reverse" ? -1n : 1n) * millionths(one.amount), 0n);
  const parts = WHOLE - BigInt(state.left) + BigInt(state.over);
  const apart = told(noted, { total, portion }, documentKey) - parts;
  const agrees = (apart < 0n ? -apart : apart) <= BigInt(entries.length);
  const given = agrees ? noted : (total * parts) / WHOLE;
  const plain = (value) => Number(value) / Number(ONE);
  return { given: plain(given), left: plain(given < total ? total - given : 0n), total: plain(total) };
}
