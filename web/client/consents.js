// What a patient decides: who may read, what, for which purposes and until when; and who may not.

import { isEndedByRefusal } from "./choices.ts";
import { partyOf } from "./identities.ts";
import { FOREVER } from "./codec.js";
import { foundersOf } from "./enrolment.js";
import { eventsOfAll, told } from "./events.js";
import { grantorRemains, vitalStatus } from "./family.ts";
import { nodesElsewhere } from "./institutions.js";
import { require } from "./refused.js";
import { pause } from "./rpc.js";
import { newId } from "./session.js";
import { isSuspended as awaitsConfirmation } from "./suspension.ts";

export { FOREVER };

const ELSEWHERE_MS = 3_000;
const ELSEWHERE_MAX = 1_000;

/** For `compartments`: all of them, the sensitive ones too. */
export const EVERYTHING = "everything";

/**
 * Let an institution, practitioner or team read. Without `compartments` it is about the general records alone. `patient` is
 * whose records they are, where a representative speaks.
 * @param {import("./session.js").Session} session
 * @param {{grantee: string, purposes: string[], from?: number, until?: number | bigint, compartments?: string[] | "everything", patient?: string, transferable?: boolean}} what
 *   times are milliseconds since 1970; `until` is exclusive
 * @returns {Promise<string>} the consent's id
 */
export async function grant(session, { compartments, transferable = false, ...what }) {
  const chosen = compartments ?? [await generalOf(session, what.patient ?? session.identity)];
  return decide(session, { ...what, effect: "permit", compartments: chosen }, transferable);
}

/**
 * Let somebody read nothing, or nothing of these compartments, whatever else would let them. As `grant`.
 * Without `purposes`, the denial covers every purpose.
 * @param {import("./session.js").Session} session
 * @param {{grantee: string, purposes?: string[] | null, from?: number, until?: number | bigint, compartments?: string[] | "everything", patient?: string}} what
 */
export const deny = (session, { compartments = EVERYTHING, purposes = null, ...what }) =>
  decide(session, { ...what, effect: "deny", purposes, compartments }, false);

/** End a consent: from that block on nothing is decided, and nothing released, on its ground. @param {string} consent */
export const revoke = (session, consent) => session.act("consent.revoke", { consent });

/** @param {any} what */
async function decide(session, what, transferable) {
  const { grantee, purposes, from = 0, until = FOREVER, compartments, effect, patient = session.identity } = what;
  const consent = newId();
  const provision = { depth: 0, effect, actors: [grantee], purposes, not_before: from, not_after: until,
    compartments: compartments === EVERYTHING ? null : compartments, conditional: false };
  await session.act("consent.grant", { consent, patient, provisions: [provision], transferable });
  return consent;
}

/** The compartment of what is not sensitive. @returns {Promise<string>} */
export async function generalOf(session, patient) {
  const { compartments = [] } = (await session.state("patient", patient)) ?? {};
  for (const id of compartments) if ((await session.state("compartment", id)).general) return id;
  require(false, "records.unknown_compartment", `patient ${patient} has no compartments`);
}

/**
 * The patient's consents, oldest first, each as the ledger proves it: `standing` is "active", "pending", "expired",
 * "revoked", "ended" for a permit that a refusal to share has ended, "unconfirmed" for a permit of lost keys, or "suspended" for a permit after the patient's death. None that still matters is missing for the network's founders, and for whoever any of the nodes names; that
 * nobody else has one is the nodes' word.
 * @param {import("./session.js").Session} session
 */
export async function consents(session, patient = session.identity) {
  const { ids, grantees } = await toldOf(session, patient);
  for (const one of foundersOf(session.founding)) grantees.add(one);
  const grants = await Promise.all([...grantees].map((one) => session.state("grants", patient, one)));
  for (const id of grants.flatMap((one) => one?.consents ?? [])) ids.add(id);
  const [{ stage }, ...found] = await Promise.all([vitalStatus(session, patient), ...[...ids].map((id) => consentAt(session, patient, id))]);
  const isSuspended = (one) => stage === "deceased" && one.effect === "permit" && ["active", "pending"].includes(one.standing);
  return found.filter((one) => one !== null).map((one) => (isSuspended(one) ? { ...one, standing: "suspended" } : one)).sort((one, other) => one.grantedMs - other.grantedMs);
}

async function consentAt(session, patient, id) {
  let { value, timeMs } = await session.stateAt("consent", id);
  if (value?.patient !== patient) return null;
  const isEnded = value.revoked_ms === null && (await isEndedByRefusal(session, value));
  const denials = value.provisions.filter((provision) => provision.effect === "deny");
  if (isEnded && denials.length) value = { ...value, provisions: denials };
  const [root] = value.provisions;
  return { consent: id, grantee: root.actors?.[0] ?? null, purposes: root.purposes, effect: root.effect,
    compartments: root.compartments, from: root.not_before, until: untilOf(value), grantedMs: value.granted_ms,
    revokedMs: value.revoked_ms, parent: value.parent, standing: isEnded && !denials.length ? "ended" : await standingOf(session, value, timeMs),
    provisions: value.provisions };
}

// What the nodes tell, each by itself: what one leaves out, another may name.
async function toldOf(session, patient) {
  const [ids, grantees] = [new Set(), new Set()];
  const note = ({ data }) => {
    ids.add(data.consent);
    const actors = data.provisions?.flatMap((one) => one.actors ?? []) ?? [data.actor];
    for (const one of actors) grantees.add(one);
  };
  const choice = { kinds: ["consent.granted", "delegation.passed_on"], subject: patient };
  const others = Promise.race([toldElsewhere(session, choice), pause(ELSEWHERE_MS).then(() => [])]);
  for await (const one of eventsOfAll(session.rpc, choice)) note(one);
  (await others).forEach(note);
  return { ids, grantees };
}

// Who has one node alone hears another institution too, by way of that node.
async function toldElsewhere(session, choice) {
  if (session.rpc.urls.length > 1) return [];
  try {
    const nodes = await nodesElsewhere(session, foundersOf(session.founding));
    const node = nodes[Math.floor(Math.random() * nodes.length)];
    const { events } = await node.call("events.list", { ...choice, limit: ELSEWHERE_MAX });
    return events.slice(0, ELSEWHERE_MAX).map(told);
  } catch {
    return []; // silence and nonsense do no harm: what it names is proved like all else
  }
}

const untilOf = ({ provisions }) => provisions.map((one) => one.not_after).reduce((a, b) => (a > b ? a : b));

async function standingOf(session, consent, timeMs) {
  if (!(await stands(session, consent))) return "revoked";
  if (timeMs >= untilOf(consent) || (await endedWithGuardianship(session, consent))) return "expired";
  if (consent.provisions[0].effect === "permit" && (await awaitsConfirmation(session, consent))) return "unconfirmed";
  return timeMs < consent.provisions[0].not_before ? "pending" : "active";
}

/** A guardian's permit for a relative or for the guardian's own link ends with the guardianship. */
async function endedWithGuardianship(session, consent) {
  const [{ effect, actors }] = consent.provisions;
  if (consent.granted_by === consent.patient || consent.parent !== null || effect !== "permit" || !actors) return false;
  const { kind, sponsor } = (await partyOf(session, actors[0])) ?? {};
  const isPersonal = kind === "patient" || (kind === "guest" && sponsor === consent.granted_by);
  return isPersonal && !(await grantorRemains(session, consent));
}

/** Whether somebody is behind it still (contracts/access/consent.py, `stands` and `opens`). @returns {Promise<boolean>} */
export async function stands(session, consent) {
  if (consent.revoked_ms !== null) return false;
  if (consent.provisions.every((provision) => provision.effect === "permit") && (await isEndedByRefusal(session, consent))) return false;
  const generation = (await session.state("account", consent.patient))?.generation ?? 0;
  const isCurrent = consent.generation === generation;
  const denies = consent.granted_by === consent.patient && consent.provisions.some((one) => one.effect === "deny");
  if (consent.parent === null) return isCurrent || denies;
  const parent = await session.state("consent", consent.parent);
  const giver = await session.state("identity", consent.granted_by);
  return isCurrent && parent?.parent === null && giver?.status === "active" && stands(session, parent);
}
