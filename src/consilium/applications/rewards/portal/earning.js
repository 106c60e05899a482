// What a member earned, and earning more, from home (client/__init__.py): the member's key and that of what was seen sign, and an institution's
// node hands it in.

import { carry, signed, wordOf } from "consilium-web/client/carrying.js";
import { stateKey, stateValue } from "consilium-web/client/codec.js";
import { told } from "consilium-web/client/events.js";
import { tagged } from "consilium-web/client/hash.js";
import { require } from "consilium-web/client/refused.js";
import { fromBase64 } from "consilium-web/client/base64.js";
import { fromHex, toHex } from "consilium-web/msgpack.js";
import { aboutKey, voucherOf } from "./codes.js";

/** So long what is signed can be handed in, once or twice: signed again within it, it is the same. */
const SIGNED_FOR_MS = 30 * 60_000;
const ASKED_AT_ONCE = 16;
const EVENTS_MAX = 1_000;

/**
 * @typedef {import("consilium-web/client/session.js").Session} Session
 * @typedef {import("./codes.js").Member} Member
 * @typedef {{id: string, rules: any, year: number, code: string, digits: number, places: string[]}} Programme `year` is what was earned this year
 * @typedef {{code: string, amount: number, left: number, untilMs: number}} Reward in units of the currency
 */

/** The programme that somebody was admitted to; null where nobody has admitted them. @param {Session} session @param {Member} member @returns {Promise<Programme | null>} */
export async function programmeOf(session, member) {
  const { value: known, timeMs } = await session.stateAt("membership", member.id);
  if (!known) return null;
  const rules = await session.state("rewardrules", known.programme);
  const [issued, bound] = await Promise.all([session.state("issued", rules.currency), session.state("bound", known.programme)]);
  require(issued && bound, "rewards.no_budget", known.programme);
  const isThisYear = new Date(timeMs).getUTCFullYear() === Number(known.year);
  return { id: known.programme, rules, code: issued.code, digits: Number(issued.digits), places: bound.places,
    year: isThisYear ? inUnits(known.total, Number(issued.digits)) : 0 };
}

/** @param {number | bigint} minor @param {number} digits */
const inUnits = (minor, digits) => Number(minor) / 10 ** digits;

/** All that somebody earned, the newest first. @param {Session} session @param {Member} member @param {Programme} programme @returns {Promise<Reward[]>} */
export async function rewardsOf(session, member, { digits }) {
  const { events } = await session.rpc.call("events.list", { kinds: ["rewards.earned"], subject: member.id, limit: EVENTS_MAX });
  return Promise.all(events.map(told).reverse().map(async ({ subjects, data }) => {
    const { code, hold } = voucherOf(member, fromHex(subjects[2]));
    const held = await session.state("held", hold);
    return { code, amount: inUnits(data.amount, digits), left: held ? inUnits(held.amount, digits) : 0, untilMs: held ? Number(held.until_ms) : 0 };
  }));
}

/**
 * Earn a voucher by a thing. Asked again, it is the same one.
 * @param {Session} session @param {Member} member @param {Programme} programme @param {import("./codes.js").ThingKey} thing @returns {Promise<string>} its code
 */
export async function earn(session, member, { id, rules }, thing) {
  const about = aboutKey(thing);
  const voucher = voucherOf(member, about);
  const seen = await seenBy(session, rules, toHex(about));
  if (!seen) {
    require(await session.state("held", voucher.hold), "rewards.not_seen", thing.signingKey);
    return voucher.code;
  }
  const { timeMs } = await session.stateAt("membership", member.id);
  const how = { until: (Math.floor(timeMs / SIGNED_FOR_MS) + 2) * SIGNED_FOR_MS };
  const body = { fact: seen.kind.fact, seer: seen.seer, key: thing.signingKey, member_key: member.key.signingKey,
    voucher: voucher.hold, voucher_key: voucher.key.signingKey, word: null };
  const word = wordOf(session.chainId, member.key, "rewards.earn", body, how);
  const granted = { programme: id, currency: rules.currency, voucher: voucher.hold, key: voucher.key.signingKey, amount: seen.kind.amount };
  await carry(session, [signed(session.chainId, thing, "rewards.earn", { ...body, word }, how),
    signed(session.chainId, voucher.key, "accounts.grant", granted, how)]);
  return voucher.code;
}

/** For which kind the programme rewards a thing, and who has seen it. The node says so, and the ledger decides. */
async function seenBy(session, { kinds, seers }, about) {
  const all = kinds.flatMap((kind) => seers.map((seer) => ({ kind, seer })));
  for (let i = 0; i < all.length; i += ASKED_AT_ONCE) {
    const some = all.slice(i, i + ASKED_AT_ONCE);
    const found = await Promise.all(some.map(async ({ kind, seer }) => {
      const code = toHex(tagged("consilium/fact/1", new TextEncoder().encode(kind.fact)).subarray(0, 8));
      const { value } = await session.rpc.call("state.get", { key: stateKey("fact", code, seer, about) });
      return value !== null && stateValue("fact", fromBase64(value)).not_after > Date.now();
    }));
    const at = found.indexOf(true);
    if (at >= 0) return some[at];
  }
  return null;
}
