// A patient's letters that their addressees cannot read, and the consent that releases one (gateway/workflows/letters/releases.py).

import { replaceConsents } from "../../client/conditional-consents.ts";
import { stands } from "../../client/consents.js";
import { PatientChannel } from "../../client/patient-calls.ts";
import type { Session } from "../../client/session.js";
import { memberIds } from "../referrals/model.ts";

const DAY_MS = 86_400_000;
const RELEASE_MS = 365 * DAY_MS;
const ASKED_MS = 30 * DAY_MS;
/** The other places stay free, so that the patient can always block the addressee. */
const CONSENTS_PER_ADDRESSEE_MAX = 14;

/** A letter as the server describes it (database/addressed_letters.py). */
export interface Letter {
  id: string;
  record: string;
  addressee: string;
  addressee_name: string;
  member: string;
  sent_ms: number;
  state: "readable" | "unshared" | "withheld" | "blocked" | "released" | "copied" | "unknown-addressee" | "ended";
  is_declined: boolean;
  /** Whether the patient has a denial that the sender cannot read, and that may cover the letter. */
  is_uncertain: boolean;
}

export interface PatientLetter extends Letter, Record<"releases" | "compartments" | "names" | "consent_ids", string[]> {
  /** The institution that wrote it. A release covers only that institution's records. */
  sender: string;
}

export interface Releases {
  activeIds: string[];
  /** Whether one of them covers the letter's present version. */
  isReleased: boolean;
  /** The ID for a new release, if the patient can give one. */
  nextId?: string;
}

export const awaitsDecision = (letter: Letter): boolean => letter.state === "withheld" && !letter.is_declined && letter.sent_ms > Date.now() - ASKED_MS;

/** Asks every member, because nothing public says who has written to whom. `silent` are those that did not answer. */
export async function lettersOf(session: Session): Promise<{ letters: PatientLetter[]; silent: string[] }> {
  const members = await memberIds(session);
  const answers = await Promise.allSettled(members.map(async (sender) =>
    (await new PatientChannel(session, "referrals", sender, session.identity).call<PatientLetter[]>("letters", null)).map((letter) => ({ ...letter, sender }))));
  // A member with an earlier release does not know the call.
  const isSilent = (answer: PromiseSettledResult<unknown>) => answer.status === "rejected" && answer.reason?.code !== "rpc.unknown_method";
  return {
    letters: answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : [])).toSorted((a, b) => b.sent_ms - a.sent_ms),
    silent: members.filter((_, index) => isSilent(answers[index])),
  };
}

/** Reads a letter's releases from the ledger, because its sender learns of a change a moment later. */
export async function releasesOf(session: Session, letter: PatientLetter): Promise<Releases> {
  const isInForce = async (id: string): Promise<boolean> => {
    const consent = await session.state("consent", id);
    return Boolean(consent) && consent.provisions.some(({ not_after: untilMs }: { not_after: number }) => Date.now() < untilMs) && stands(session, consent);
  };
  const inForce = async (ids: string[]) => (await Promise.all(ids.map(async (id) => ((await isInForce(id)) ? [id] : [])))).flat();
  const grantedIds: string[] = (await session.state("grants", session.identity, letter.addressee))?.consents ?? [];
  const liveIds = await inForce(grantedIds);
  const activeIds = liveIds.filter((id) => letter.releases.includes(id) || letter.consent_ids.includes(id));
  const releases = { activeIds, isReleased: activeIds.some((id) => letter.consent_ids.includes(id)) };
  for (const id of liveIds.length < CONSENTS_PER_ADDRESSEE_MAX ? letter.consent_ids : []) {
    if (!(await session.state("consent", id))) return { ...releases, nextId: id };
  }
  return releases;
}

export async function release(session: Session, letter: PatientLetter, consentId: string): Promise<void> {
  await session.requireQuorum();
  const epochs = await Promise.all(letter.compartments.map(async (id) => session.state("epoch", id, (await session.state("compartment", id)).epoch)));
  const provision = {
    depth: 0, effect: "permit", actors: [letter.addressee], purposes: ["TREAT"], compartments: letter.compartments,
    not_before: 0, not_after: Date.now() + RELEASE_MS, conditional: true,
  };
  await replaceConsents(session, epochs, [{ id: consentId, provisions: [provision], conditions: [{ instances: letter.names, institutions: [letter.sender] }] }]);
}
