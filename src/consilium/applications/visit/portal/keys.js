// The two keys that speak for the sides of a visit. Neither is anybody's for longer, so nobody sees from outside who meets whom.
//
// The *slip* is the patient's (slip.py): whoever has its code or link is the patient of this one visit.
// The *desk* is the clinician's, for the hours of one offer. Their own wallet makes it anew each time, so it is kept nowhere, and neither
// a clinic's node nor its staff can sit in the talk.

import { keyOf } from "consilium-web/client/carrying.js";
import { SECRET_BYTES, SLIP, readCode, writeCode } from "consilium-web/client/codes.js";
import { tagged } from "consilium-web/client/hash.js";
import { require } from "consilium-web/client/refused.js";
import { sodium } from "consilium-web/client/sodium.js";
import { fromHex, toHex } from "consilium-web/msgpack.js";
import { nodeAddress } from "consilium-web/portal/parts/node.js";

const BAD_CODE = "visit.bad_code";
const WORD = "VISIT";

/**
 * @typedef {import("consilium-web/client/carrying.js").ThingKey} ThingKey
 * @typedef {{secret: Uint8Array, key: ThingKey, visit: string, letterKey: Uint8Array, code: string}} Slip
 */

/** @param {Uint8Array} secret @returns {Slip} */
export function slipOf(secret) {
  const key = keyOf(tagged("consilium/visit/slip/1", secret));
  return {
    secret,
    key,
    visit: toHex(tagged("consilium/visit/id/1", fromHex(key.signingKey)).subarray(0, 16)),
    letterKey: tagged("consilium/visit/letter-key/1", secret),
    code: `${WORD}-${writeCode(SLIP, secret)}`,
  };
}

/** One with which nobody has booked. */
export const newSlip = () => slipOf(sodium.randombytes_buf(SECRET_BYTES));

/** The slip of a code that somebody typed, or of the link that a picture says. Refuses `visit.bad_code`. @param {string} text */
export function readSlip(text) {
  const said = text.trim().split(/[#/=]/).at(-1).trim().replace(/^VISIT[\s\-\u2010-\u2015._:]*/i, "");
  const { kind, secret } = readCode(said, BAD_CODE);
  require(kind === SLIP, BAD_CODE, "it is the code of something else, perhaps of a voucher");
  return slipOf(secret);
}

/** By which a page's address names a visit of one's own: it says nothing to whoever finds it there. @param {Slip} slip */
export const addressOf = (slip) => slip.visit.slice(0, 8);

/** The address under which a portal opens a slip's visit, without a login. @param {Slip} slip */
export const linkOf = (slip) => `${nodeAddress()}/#/visit/${slip.code}`;

/**
 * The key of an offer's hours (desk.py): Ed25519 signs the same thing the same way each time.
 * @param {import("consilium-web/client/wallet.js").Wallet} wallet the clinician's own @param {string} chainId @param {string} offer
 */
export const deskOf = (wallet, chainId, offer) =>
  keyOf(tagged("consilium/visit/desk-seed/1", wallet.sign(tagged("consilium/visit/desk/1", fromHex(chainId), fromHex(offer)))));
