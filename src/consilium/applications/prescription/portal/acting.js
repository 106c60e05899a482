// What a patient does with a slip: its own key signs, for this one prescription (client.py, permits.py).

import { toBase64 } from "consilium-web/client/base64.js";
import { operation } from "consilium-web/client/codec.js";
import { tagged } from "consilium-web/client/hash.js";
import { fromHex, packed, toHex } from "consilium-web/msgpack.js";
import { look, namesOf } from "./finding.js";

const CLAIM = "prescription.claim";
const DAY_MS = 86_400_000;
const TASKS = { dispense: 0, prescribe: 1 };
const WORD_MS = 10 * 60 * 1000;
const utf8 = new TextEncoder();

/**
 * @typedef {import("consilium-web/client/session.js").Session} Session
 * @typedef {import("./slip.js").Slip} Slip
 */

/** The word of the slip's key for one operation. `bare` is its body without the act. */
function signed(slip, chainId, name, bare, carrier, notAfter) {
  const said = [fromHex(chainId), name, fromHex(slip.key), carrier && fromHex(carrier), BigInt(notAfter), packed(bare)];
  return { carrier, not_after: notAfter, signature: toHex(slip.sign(tagged("consilium/carried-act/1", packed(said)))) };
}

/**
 * Let one pharmacy claim the prescription: the file that it is sent. It ends with the next thing that anybody does, or with the
 * last day (UTC). Nothing reaches the ledger.
 * @param {string} chainId @param {Slip} slip @param {{name: string, next: string}} names @param {string} pharmacy @param {number} untilMs
 */
export function permit(chainId, slip, { name, next }, pharmacy, untilMs) {
  const act = signed(slip, chainId, CLAIM, [fromHex(name), fromHex(next), null], pharmacy, Math.ceil(untilMs / DAY_MS) * DAY_MS);
  const body = toBase64(operation(CLAIM, { name, next, act }).body);
  const claim = JSON.stringify({ format: "consilium-carried/1", chain_id: chainId, operation: CLAIM, key: slip.key, body });
  return JSON.stringify({ format: "consilium-prescription-permit/1", view: slip.view.code, claim: toBase64(utf8.encode(claim)) });
}

/** @param {Session} session @param {Slip} slip @param {number} seen @param {string} pharmacy @param {number} untilMs */
export async function allow(session, slip, seen, pharmacy, untilMs) {
  return permit(session.chainId, slip, namesOf(slip, await look(session, slip, seen)), pharmacy, untilMs);
}

/** End a prescription; one that is filled loses its texts. @param {Session} session @param {Slip} slip @param {number} seen */
export async function cancel(session, slip, seen) {
  const stands = await look(session, slip, seen);
  const { name, next } = namesOf(slip, stands);
  const bare = [fromHex(name), fromHex(next), false, null];
  const act = signed(slip, session.chainId, "prescription.cancel", bare, session.identity, stands.timeMs + WORD_MS);
  await session.act("prescription.cancel", { name, next, replaced: false, act });
}

/** Whether an issuer says that somebody may do so. @param {Session} session @param {string} who @param {keyof typeof TASKS} task */
export async function may(session, who, task) {
  const { value, timeMs } = await session.stateAt("accredited", who, TASKS[task]);
  return value !== null && timeMs < value.not_after;
}

/** The institutions of the network that may dispense now. @param {Session} session @returns {Promise<string[]>} */
export async function pharmacies(session) {
  const { validators } = await session.rpc.call("node.status");
  const all = [...new Set(validators.map((one) => one.institution))];
  const allowed = await Promise.all(all.map((id) => may(session, id, "dispense")));
  return all.filter((_, i) => allowed[i]);
}
