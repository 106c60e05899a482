// Codes that people type and scan: sixteen secret bytes as 28 letters in groups of four (client/codes.py, which says more).

import { bigEndian, toHex } from "../msgpack.js";
import { Refused } from "./refused.js";

export const SECRET_BYTES = 16;
/** Of what a code is: a prescription, one to look at alone, money. */
export const [SLIP, SLIP_VIEW, VOUCHER] = [0, 1, 2];
const CODE_CHARS = 28;
const GROUP_CHARS = 4;
const TEXT_CHARS_MAX = 2_000;
const LETTERS = "0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const FORGIVEN = { O: "0", I: "1", L: "1" };

/** As people read and type it. @param {number} kind @param {Uint8Array} secret @returns {string} */
export function writeCode(kind, secret) {
  let value = (BigInt(kind) << 128n) | BigInt(`0x${toHex(secret)}`);
  const digits = [];
  for (let i = 0; i < CODE_CHARS - 2; i++, value >>= 5n) digits.unshift(Number(value & 31n));
  const letters = [...digits, ...check(digits)].map((one) => LETTERS[one]).join("");
  return letters.match(/.{4}/g).join("-");
}

/**
 * What somebody typed, or the link that a picture says. Refuses with `code`; where one letter is wrong, `group` of the refusal shows its
 * group. @param {string} text @param {string} code @returns {{kind: number, secret: Uint8Array}}
 */
export function readCode(text, code) {
  const bad = (detail) => new Refused(code, detail);
  if (text.length > TEXT_CHARS_MAX) throw bad(`${text.length} characters`);
  const letters = text.trim().split(/[#/=:]/).at(-1).replace(/[\s\-\u2010-\u2015\u2212._]+/g, "").toUpperCase().replace(/[OIL]/g, (one) => FORGIVEN[one]);
  const strange = [...letters].find((one) => !LETTERS.includes(one));
  if (strange) throw bad(`a code cannot contain the character ${strange}`);
  if (letters.length !== CODE_CHARS) throw bad(`a code has ${CODE_CHARS} letters and digits; this one has ${letters.length}`);
  const digits = [...letters].map((one) => LETTERS.indexOf(one));
  const wrong = wrongPlace(digits);
  if (wrong !== null) {
    const group = Math.floor(wrong / GROUP_CHARS);
    const shown = letters.slice(group * GROUP_CHARS, (group + 1) * GROUP_CHARS);
    const one = wrong >= 0 && wrong < CODE_CHARS;
    throw Object.assign(bad(one ? `a letter is wrong, perhaps in group ${group + 1} (${shown})` : "several letters are wrong"), { group: one ? shown : "" });
  }
  const value = digits.slice(0, -2).reduce((sum, one) => (sum << 5n) | BigInt(one), 0n);
  return { kind: Number(value >> 128n), secret: bigEndian(value & ((1n << 128n) - 1n), SECRET_BYTES) };
}

// ---- the check: letters are numbers of a field with 32 elements, and a code is zero at 2 and at 4

const POWERS = [1];
while (POWERS.length < 31) {
  const double = POWERS.at(-1) << 1;
  POWERS.push(double & 32 ? double ^ 0b100101 : double);
}
const times = (one, other) => (one && other ? POWERS[(POWERS.indexOf(one) + POWERS.indexOf(other)) % 31] : 0);
const valueAt = (digits, point) => digits.reduce((total, digit) => times(total, point) ^ digit, 0);

function check(digits) {
  const [atTwo, atFour] = [2, 4].map((point) => valueAt([...digits, 0, 0], point));
  const high = times(atTwo ^ atFour, POWERS[31 - POWERS.indexOf(6)]);
  return [high, times(high, 2) ^ atTwo];
}

/** Null where the code is right; the place of the letter where one is wrong; another number where more are. */
function wrongPlace(digits) {
  const [atTwo, atFour] = [valueAt(digits, 2), valueAt(digits, 4)];
  if (!atTwo && !atFour) return null;
  if (!atTwo || !atFour) return -1;
  return digits.length - 1 - ((POWERS.indexOf(atFour) - POWERS.indexOf(atTwo) + 31) % 31);
}
