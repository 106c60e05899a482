// Where a slip stands, what it says and what was given, as the ledger proves it (finding.py).
//
//   const found = await show(session, slip, seen);     // `seen` is the number of the name under which it stood last
//   found.text.prescription.medicine, found.amounts.left, found.state.pharmacy

import { stateKey } from "consilium-web/client/codec.js";
import { pastEvents } from "consilium-web/client/events.js";
import { fetchLetter } from "consilium-web/client/letters.js";
import { require } from "consilium-web/client/refused.js";
import { counted } from "./amounts.js";
import { openNote, openText } from "./document.js";

const AHEAD_MAX = 32;
const MOVES_MAX = 10_000;
const NO_TEXT = "00".repeat(32);
const PRESCRIBE = 1;

/**
 * @typedef {import("consilium-web/client/session.js").Session} Session
 * @typedef {import("./slip.js").Slip} Slip
 * @typedef {{number: number, place: string, state: any, timeMs: number}} Stands `number` is that of its newest name that was used
 * @typedef {Stands & {text: any, entries: any[], amounts: {given: number, left: number, total: number} | null}} Found without a text
 *   where the patient deleted it
 */

/** Refuses `prescription.unknown`. @param {Session} session @param {Slip} slip @param {number} [seen] @returns {Promise<Stands>} */
export async function look(session, slip, seen = 0) {
  const found = (await at(session, slip, slip.place(seen), seen)) ?? (await followed(session, slip, seen)) ??
    (seen ? await followed(session, slip, 0) : null) ?? (await ahead(session, slip, seen));
  require(found, "prescription.unknown");
  return found;
}

/** @param {Session} session @param {Slip} slip which speaks for the patient @param {number} [seen] @returns {Promise<Found>} */
export async function show(session, slip, seen = 0) {
  const stands = await look(session, slip, seen);
  const { state, place } = stands;
  if (state.text === NO_TEXT) return { ...stands, text: null, entries: [], amounts: null };
  const letter = (digest) => fetchLetter(session, { identity: null, signingKey: slip.key, sign: slip.sign }, stateKey("slip", place), digest);
  const [text, entries] = await Promise.all([
    letter(state.text).then((sealed) => openText(slip.documentKey, sealed, session.chainId)),
    state.note ? letter(state.note).then((sealed) => openNote(slip.documentKey, sealed, session.chainId, slip.key)) : [],
  ]);
  await requireDoctor(session, text, state);
  const spoke = await Promise.all(entries.map((one) => spokeFor(session, one.pharmacyKey, one.pharmacy, one.timeMs)));
  const signed = entries.filter((_, i) => spoke[i]);
  return { ...stands, text, entries: signed, amounts: counted(state, text.limits, signed, slip.documentKey) };
}

/** That a doctor signed it for this slip who worked at the institution that issued it, and might prescribe. */
async function requireDoctor(session, text, { key, clinic }) {
  require(text.key === key && text.clinic === clinic, "prescription.text_differs", "it belongs to another slip");
  const [doctor, isTheirs, accredited] = await Promise.all([session.state("identity", text.doctor),
    spokeFor(session, text.doctorKey, text.doctor, text.signedMs), session.state("accredited", text.doctor, PRESCRIBE)]);
  const isDoctor = text.isSigned && isTheirs && doctor?.kind === "practitioner" && doctor.sponsor === clinic;
  require(isDoctor, "prescription.not_signed", text.doctor);
  const issuer = accredited && text.signedMs < accredited.not_after && (await session.state("identity", accredited.issuer));
  require(issuer?.status === "active" && issuer.roles.includes("issuer"), "prescription.not_accredited", text.doctor);
}

/** Whether a key was somebody's at that time. */
async function spokeFor(session, key, who, timeMs) {
  const own = await session.state("key", key);
  return own?.identity === who && [own.revoked_ms, own.not_after].every((end) => end === null || timeMs < end);
}

/** The slip, if it stands there: who knows its names can put another in its way. @returns {Promise<Stands | null>} */
async function at(session, slip, place, number) {
  const { value: state, timeMs } = await session.stateAt("slip", place);
  return state && (slip.isView || state.key === slip.key) ? { number, place, state, timeMs } : null;
}

/** By the events of its moves. */
async function followed(session, slip, number) {
  let place = slip.place(number);
  let after;
  for (let moves = 0; moves < MOVES_MAX; moves++) {
    const { value: move } = await pastEvents(session.rpc, { after, kinds: ["prescription.changed"], subject: place }).next();
    if (!move) break;
    [place, after] = [move.data.place, move.cursor];
    if (place === slip.place(number + 1)) number += 1;
  }
  return after ? at(session, slip, place, number) : null;
}

/** By its next names: a node that began with a snapshot does not have all events. */
async function ahead(session, slip, seen) {
  const numbers = Array.from({ length: AHEAD_MAX }, (_, i) => seen + 1 + i);
  const found = await Promise.all(numbers.map((number) => at(session, slip, slip.place(number), number)));
  return found.find(Boolean) ?? null;
}

/** The name that the next operation shows, and the place where the slip stands after it. @param {Slip} slip @param {Stands} stands */
export const namesOf = (slip, { number, place }) =>
  ({ name: place === slip.place(number) ? slip.name(number) : place, next: slip.place(number + 1) });

/**
 * What the doctor's document says for people: how it is taken, who wrote it, and for whom. Nothing where their program says it elsewhere, or
 * in XML.
 * @param {any} text @returns {{how: string, dosage?: any[], who: string, whom: string}}
 */
export function saidOf({ prescription: { bundle, request } }) {
  try {
    const whole = JSON.parse(new TextDecoder().decode(bundle));
    const requests = (whole.entry?.map((one) => one.resource) ?? [whole]).filter((one) => one?.resourceType === "MedicationRequest");
    const asked = requests.length === 1 ? requests[0] : requests.find((one) => one.id === request);
    const how = (asked.dosageInstruction ?? []).map((one) => one.text ?? "").filter(Boolean).join(" ");
    return { how, dosage: asked.dosageInstruction, who: String(asked.requester?.display ?? ""), whom: String(asked.subject?.display ?? "") };
  } catch {
    return { how: "", who: "", whom: "" };
  }
}
