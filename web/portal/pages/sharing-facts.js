// Everything on which it depends who may read a patient's records, each proved by the ledger. That nothing else exists is the
// word of the node.

import { choicesOf, isShared } from "../../client/choices.ts";
import { partyOf } from "../../client/identities.ts";
import { consents } from "../../client/consents.js";
import { CLASSES, classesOf, foundersOf } from "../../client/enrolment.js";
import { pastEvents } from "../../client/events.js";

const HEARD = ["access.decided", "emergency.declared", "mandate.issued", "treatment.attested"];
const SETTINGS = { policy_purposes: ["TREAT"], glass_ms_max: 4 * 3_600_000, review_ms: 3 * 86_400_000, emergency_summaries: false,
  second_person: true };

/**
 * @typedef {Omit<import("./sharing-rules.js").Facts, "consents" | "mandates"> & {
 *   people: Map<string, string | null>, classes: Record<string, string>, preferences: any, settings: typeof SETTINGS, isOwn: boolean,
 *   mandates: any[], consents: Awaited<ReturnType<typeof consents>>, leaseMs: number | null, capacity: string, guests: Set<string>,
 *   ownGuests: Set<string>, relatives: Set<string>, researchByOptOut: boolean,
 *   choices: import("../../client/choices.ts").Choices, rule: import("../../client/choices.ts").SharingRule | null}} Known
 *   `people` are those who can be chosen: institutions, and persons with the institution that they work for; `guests` read through a link
 */

/**
 * @param {import("../../client/session.js").Session} session @param {string} patient
 * @param {string[]} [also] ids of further people who can be chosen
 * @returns {Promise<Known>}
 */
export async function factsOf(session, patient, also = []) {
  const isOwn = patient === session.identity;
  const [granted, heard, preferences, settings, account, classes, { validators }, { timeMs }, research, choices, rule] = await Promise.all([
    consents(session, patient), eventsOf(session, patient), session.state("preferences", patient), session.state("settings"),
    session.state("account", patient), classesBy(session, patient), session.rpc.call("node.status"), session.stateAt("identity", patient),
    session.state("research"), choicesOf(session, patient), session.state("sharing_rule"),
  ]);
  const institutions = new Set([...validators.map((one) => one.institution), ...foundersOf(session.founding)]);
  const [treatments, mandates] = await Promise.all([
    proved(session, "relationship", heard.relationships), proved(session, "mandate", heard.mandates),
  ]);
  const people = new Map([...[...institutions].map((one) => /** @type {[string, null]} */ ([one, null])), ...heard.people]);
  const [guests, ownGuests, relatives] = [new Set(), new Set(), new Set()];
  for (const one of [...granted.map((each) => each.grantee), ...also]) {
    if (!one || people.has(one) || guests.has(one)) continue;
    const { kind, sponsor } = (await partyOf(session, one)) ?? {};
    if (kind === "patient") relatives.add(one);
    if (kind === "guest" && sponsor === session.identity) ownGuests.add(one);
    const isForeign = kind === "guest" && sponsor && (await partyOf(session, sponsor))?.kind === "guest";
    if (kind === "guest" && !isForeign) guests.add(one);
    else people.set(one, kind === "practitioner" ? sponsor : null);
  }
  const ofMe = account?.representatives.find((one) => one.identity === session.identity);
  const known = { ...SETTINGS, ...settings };
  return {
    isOwn, people, guests, ownGuests, relatives, classes, settings: known, nowMs: timeMs, leaseMs: ofMe ? Number(ofMe.not_after) : null, capacity: ofMe?.capacity ?? "patient",
    consents: granted,
    treatments: treatments.filter((one) => one.ended_ms === null && timeMs < one.not_after).map((one) =>
      ({ relationship: one.id, institution: one.institution, practitioners: one.practitioners, until: Number(one.not_after) })),
    mandates: mandates.filter((one) => one.withdrawn_ms === null && timeMs < one.not_after),
    preferences: { emergency_deny: false, opt_out: false, summary_opt_out: false, ...preferences },
    choices, rule: rule ?? null, providers: rule?.providers,
    optOut: Boolean(preferences?.opt_out) || !isShared(choices, rule),
    researchByOptOut: research?.opt_out ?? false,
    policyPurposes: known.policy_purposes,
    compartments: Object.keys(classes),
    general: Object.keys(classes).filter((one) => classes[one] === CLASSES[0]),
  };
}

async function eventsOf(session, patient) {
  const found = { relationships: new Set(), mandates: new Set(), people: new Map() };
  for await (const { kind, subjects, data } of pastEvents(session.rpc, { kinds: HEARD, subject: patient })) {
    if (kind === "treatment.attested") found.relationships.add(data.relationship);
    else if (kind === "mandate.issued") found.mandates.add(data.mandate);
    else if (kind === "emergency.declared") found.people.set(subjects[1], subjects[2]);
    else if (data.institution && data.institution !== data.reader) found.people.set(data.reader, data.institution);
  }
  return found;
}

const proved = async (session, name, ids) =>
  (await Promise.all([...ids].map(async (id) => ({ id, ...(await session.state(name, id)) })))).filter((one) => "patient" in one);

/** Of which class each compartment is; to a representative, a sensitive one does not say which. */
export async function classesBy(session, patient) {
  if (patient === session.identity) return classesOf(session);
  const { compartments = [] } = (await session.state("patient", patient)) ?? {};
  const all = await Promise.all(compartments.map(async (id) => [id, (await session.state("compartment", id)).general]));
  return Object.fromEntries(all.map(([id, isGeneral]) => [id, isGeneral ? CLASSES[0] : "sensitive"]));
}
