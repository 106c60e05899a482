// Sharing by a link, with somebody whom no member enrolled (client/acts/guests.py).
//
//   const { token, passcode } = await invite(session, { label: "Dr Miller", until: Date.now() + 7 * 86_400_000 });
//
//   const nobody = await Session.open({ nodes, genesis });                 // on the other device, which has no wallet
//   const { session, patient, classes } = await openLink(nobody, token, passcode);
//   for await (const { opened } of read(session, await recordsOf(session, patient, classes))) …
//
// The guest reads as every reader does: each request is decided, and is in the patient's access log.

import { fromHex, packed, toHex } from "../msgpack.js";
import { stateKey } from "./codec.js";
import { generalOf, stands } from "./consents.js";
import { CLASSES, classesOf } from "./enrolment.js";
import { pastEvents } from "./events.js";
import { vitalStatus } from "./family.ts";
import { answerOf, doorOf, newPasscode, newSecret, ownHalf, sealLetter, secretIn, sharedHalf, tokenOf } from "./guest-letters.js";
import { tagged } from "./hash.js";
import { fetchLetter, leave, letterDigest } from "./letters.js";
import { Refused, require } from "./refused.js";
import { UNAUTHORISED } from "./rpc.js";
import { newId } from "./session.js";
import { loadSodium, sodium } from "./sodium.js";
import { isSuspended } from "./suspension.ts";
import { Wallet } from "./wallet.js";

/** Of a text in a letter. */
const TEXT_CHARS_MAX = 100;
/** Guests read at the patient's request. */
const PURPOSES = ["PATRQT"];

/**
 * @typedef {{guest: string, patient: string, label: string, token: string, passcode: string, compartments: string[], madeMs: number,
 *   until: number, standing: "active" | "over" | "ended" | "suspended"}} Invitation `ended` where it opens nothing any more before its day
 *   a year after the end nodes drop the letter: then `label`, `token` and `passcode` are empty
 */

/**
 * Let somebody read who has nothing but a link and a passcode: `ADDRESS/#/open/TOKEN` at the portal of any node. Without
 * `compartments` it is about the general records alone. `label` is whom the link is for, and `name` who shares: the guest reads both.
 * A guardian passes `patient`, and can share only that patient's general records.
 * @param {import("./session.js").Session} session
 * @param {{label: string, until: number, name?: string, compartments?: string[], passcode?: string, patient?: string}} what
 * @returns {Promise<{guest: string, token: string, passcode: string}>}
 */
export async function invite(session, { label, until, name = calledAs(session), compartments, passcode = newPasscode(), patient = session.identity }) {
  const all = patient === session.identity ? await classesOf(session) : { [await generalOf(session, patient)]: CLASSES[0] };
  const chosen = compartments ?? Object.keys(all).filter((one) => all[one] === CLASSES[0]);
  const [secret, root] = [newSecret(), toHex(sodium.randombytes_buf(32))];
  const [door, wallet] = [doorOf(secret), guestWallet(root, label)];
  const classes = Object.fromEntries(chosen.map((one) => [one, all[one]]));
  const letter = sealLetter({ secret, passcode, label }, { root, patient, classes, label, name }, session.wallet.encryptionKey);
  const { signingKey: key, encryptionKey: encryption_key, identity: guest } = wallet;
  const signed = packed([...[session.chainId, session.identity, key, encryption_key].map(fromHex), BigInt(until)]);
  const proof = toHex(wallet.sign(tagged("consilium/guest/1", signed)));
  const provision = { depth: 0, effect: "permit", actors: [guest], purposes: PURPOSES, compartments: chosen, not_before: 0, not_after: until,
    conditional: false };
  await session.submit([
    ["guest.invite", { key, encryption_key, proof, not_after: until, door: door.signingKey, sealed: letterDigest(letter) }],
    ["consent.grant", { consent: newId(), patient, provisions: [provision], transferable: false }],
  ]);
  try {
    await leave(session, stateKey("guest", door.place), letter);
  } catch (error) {
    await dismiss(session, guest, patient); // a link that opens nothing is none
    throw error;
  }
  return { guest, token: tokenOf(secret), passcode };
}

const calledAs = ({ wallet }) => [...wallet.label].slice(0, TEXT_CHARS_MAX).join("");

/**
 * End a link: from that block on nothing is decided, and nothing released, for the guest.
 * @param {import("./session.js").Session} session @param {string} guest @param {string} [patient] whose records a guardian's link opens
 */
export async function dismiss(session, guest, patient = session.identity) {
  const given = (await consentsOf(session, patient, guest)).filter((one) => one.revoked_ms === null);
  await session.submit([["guest.dismiss", { guest }],
    ...given.map(({ consent }) => /** @type {[string, any]} */ (["consent.revoke", { consent }]))]);
}

/** The links that the session's wallet made, also as a guardian, oldest first, each as the ledger proves it. @returns {Promise<Invitation[]>} */
export async function invitations(session) {
  const [told, granted, taken] = [[], [], []];
  const lists = { "guest.invited": told, "consent.granted": granted, "takeover.completed": taken };
  for await (const one of pastEvents(session.rpc, { kinds: Object.keys(lists), subject: session.identity })) lists[one.kind].push(one);
  const found = await Promise.all(told.map(({ data }) => {
    const own = granted.filter((one) => isFor(data.guest, one.data));
    const patient = own[0]?.data.patient ?? session.identity;
    const invitation = invitationAt(session, patient, data, own.map((one) => one.data.consent), taken.map((one) => one.timeMs));
    return patient === session.identity ? invitation : invitation.catch(nothingIfUnauthorised);
  }));
  return found.filter(Boolean);
}

/** @returns {Promise<Invitation | null>} */
async function invitationAt(session, patient, { guest, door: place, not_after: end }, ids, taken) {
  const [{ value, timeMs }, known, given] = await Promise.all([session.stateAt("guest", place), session.state("identity", guest),
    consentsOf(session, patient, guest, ids)]);
  if (value?.patient !== session.identity || value.guest !== guest) return null;
  const until = Math.min(await endOf(session, { ...value, patient }), await shutAt(session, given, taken, timeMs));
  const isWaiting = (await Promise.all(given.map((consent) => isSuspended(session, consent)))).includes(true);
  const standing = timeMs < until ? (isWaiting ? "suspended" : "active") : until < end ? "ended" : "over";
  const own = await ownAt(session, place, value.sealed);
  return { guest, patient, standing, until, madeMs: known.since_ms, compartments: given[0]?.provisions[0].compartments ?? [], label: own?.label ?? "",
    token: own ? tokenOf(own.secret) : "", passcode: own?.passcode ?? "" };
}

// Since when no consent opens anything to the guest: each was revoked, or the account was taken over since.
async function shutAt(session, given, taken, nowMs) {
  const permits = given.filter((one) => one.provisions.some(({ effect }) => effect === "permit"));
  const open = await Promise.all(permits.map((one) => stands(session, one)));
  if (open.includes(true)) return Infinity;
  const ends = permits.map((one) => one.revoked_ms ?? taken.find((ms) => ms >= one.granted_ms) ?? nowMs);
  return ends.length ? Math.max(...ends) : nowMs;
}

// With the patient's erasure everything ends.
// A portal listener does not tell an anonymous visitor about an erasure. The link then fails when the visitor opens it.
function nothingIfUnauthorised(error) {
  if (error.code !== UNAUTHORISED) throw error;
  return null;
}

async function endOf(session, { patient, not_after: end }) {
  const [erased, status] = await Promise.all([session.state("erased_patient", patient), vitalStatus(session, patient)].map((one) => one.catch(nothingIfUnauthorised)));
  return Math.min(end, ...(erased?.stones ?? []).map((one) => one.until_ms), status?.stage === "deceased" ? status.effectiveMs : Infinity);
}

async function ownAt(session, place, digest) {
  try {
    return ownHalf(await fetchLetter(session, session.wallet, stateKey("guest", place), digest), session.wallet);
  } catch (error) {
    // It was never left, nodes have dropped it, or an earlier wallet made it: the link can still be ended.
    if (/^(letters|sealing)\./.test(error.code)) return null;
    throw error;
  }
}

const isFor = (guest, { provisions }) => provisions.some(({ actors }) => actors?.includes(guest));

// Those that may still matter, as the ledger proves it, and others that nodes told of.
async function consentsOf(session, patient, guest, told = []) {
  const { consents = [] } = (await session.state("grants", patient, guest)) ?? {};
  const all = [...new Set([...told, ...consents])];
  const found = await Promise.all(all.map(async (consent) => ({ consent, ...(await session.state("consent", consent)) })));
  return found.filter((one) => one.patient === patient && isFor(guest, one));
}

const guestWallet = (root, label) => new Wallet({ label, role: "guest", root, compartments: [], speaks_for: null, blindings: [] });

/**
 * What everybody with the link may know: whether it stands, and until when, or since when not. It takes no passcode and no wallet.
 * @param {import("./session.js").Session} session @param {string} token
 * @returns {Promise<{standing: "active" | "over" | "ended", until: number}>}
 */
export async function linkAt(session, token) {
  await loadSodium();
  const { value, timeMs } = await session.stateAt("guest", doorOf(secretIn(token)).place);
  require(value, "guest.unknown", "no such link on this network");
  const until = await endOf(session, value);
  if (timeMs < until) return { standing: "active", until };
  // A key that runs out was never revoked.
  const { keys } = await session.state("identity", value.guest);
  const isEnded = until < value.not_after || (await session.state("key", keys[0]))?.revoked_ms !== null;
  return { standing: isEnded ? "ended" : "over", until };
}

/**
 * Open a link. What comes back reads as every reader does, with a session of its own, until the link ends; `classes` says which
 * compartments it may ask for, and of which class these are.
 * @param {import("./session.js").Session} session @param {string} token @param {string} [passcode]
 * @returns {Promise<{session: import("./session.js").Session, patient: string, classes: Record<string, string>, label: string, name: string}>}
 */
export async function openLink(session, token, passcode = "") {
  await loadSodium();
  const secret = secretIn(token);
  const [door, answer] = [doorOf(secret), answerOf(secret, passcode)];
  const known = await session.state("guest", door.place);
  require(known, "guest.unknown", "no such link on this network");
  const letter = await fetchLetter(session, door, stateKey("guest", door.place), known.sealed, answer).catch((error) => {
    // For this node the door opens no more: as a rule the link ended while its passcode was typed.
    throw error instanceof Refused && error.code === "letters.not_yours" ? new Refused("guest.over") : error;
  });
  const { root, ...shared } = sharedHalf(letter, secret, answer);
  return { session: session.as(guestWallet(root, shared.label)), ...shared };
}
