// Codes of rewards (codes.py): who somebody is in one programme, the card that they show, and that they came.

import { keyOf } from "consilium-web/client/carrying.js";
import { SECRET_BYTES, SLIP, VOUCHER, readCode, writeCode } from "consilium-web/client/codes.js";
import { tagged } from "consilium-web/client/hash.js";
import { Refused, require } from "consilium-web/client/refused.js";
import { sodium } from "consilium-web/client/sodium.js";
import { fromHex, toHex } from "consilium-web/msgpack.js";

const BAD_CODE = "rewards.bad_code";
const ID_BYTES = 16;

/**
 * @typedef {import("consilium-web/client/carrying.js").ThingKey} ThingKey
 * @typedef {{secret: Uint8Array, key: ThingKey, id: string, code: string, card: string}} Member
 */

/** @param {Uint8Array} secret @returns {Member} */
function memberOf(secret) {
  const key = keyOf(tagged("consilium/rewards/member-key/1", secret));
  const id = tagged("consilium/rewards/member/1", fromHex(key.signingKey)).subarray(0, ID_BYTES);
  return { secret, key, id: toHex(id), code: `MEMBER-${writeCode(SLIP, secret)}`, card: `JOIN-${writeCode(SLIP, id)}` };
}

/** Somebody whom nobody has admitted. */
export const newMember = () => memberOf(sodium.randombytes_buf(SECRET_BYTES));

/** @param {string} text */
export const readMember = (text) => memberOf(read("MEMBER", text));

/** The key by which somebody earns who came, or whose application gave them a thing's own key. @param {string} text @returns {ThingKey} */
export function readThing(text) {
  const seed = text.trim().split("/").at(-1);
  return keyOf(/^[0-9a-f]{64}$/.test(seed) ? fromHex(seed) : tagged("consilium/rewards/kept-key/1", read("KEPT", text)));
}

/** What a fact about a thing's key is about. @param {ThingKey} key */
export const aboutKey = (key) => tagged("consilium/earning/key/1", fromHex(key.signingKey)).subarray(0, ID_BYTES);

/** The voucher that a member earns by a thing: it follows from both, so none is lost. @param {Member} member @param {Uint8Array} about */
export function voucherOf(member, about) {
  const secret = tagged("consilium/rewards/voucher/1", member.secret, about).subarray(0, ID_BYTES);
  const key = keyOf(tagged("consilium/accounts/voucher/1", secret));
  const hold = tagged("consilium/accounts/voucher-hold/1", fromHex(key.signingKey)).subarray(0, ID_BYTES);
  return { key, hold: toHex(hold), code: writeCode(VOUCHER, secret) };
}

/** What stands behind a word, which must be there. @param {string} word @param {string} text */
function read(word, text) {
  const said = text.trim().split(/[#/=]/).at(-1).trim();
  const found = /^([A-Za-z]+)[\s\-\u2010-\u2015\u2212._:]+/.exec(said);
  if (found?.[1].toUpperCase() !== word) throw new Refused(BAD_CODE, `it does not begin with ${word}`);
  const { kind, secret } = readCode(said.slice(found[0].length), BAD_CODE);
  require(kind === SLIP, BAD_CODE, `what follows ${word} is the code of something else`);
  return secret;
}
