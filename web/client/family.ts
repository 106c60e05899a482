// Deaths, executors and the people whose records a wallet may read or manage. Every result is verified against the ledger,
// except that a node could omit a person from `relations`. The rules are those of `contracts/access/death.py` and `relatives.py`.

import { fromHex, toHex } from "../msgpack.js";
import { partyOf } from "./identities.ts";
import { EVERYBODY, isBlocked, isRestricted } from "./blocks.ts";
import { readCode, writeCode } from "./codes.js";
import { pastEvents } from "./events.js";
import { require } from "./refused.js";
import { UNAUTHORISED } from "./rpc.js";
import type { Session } from "./session.js";
import { isSuspended } from "./suspension.ts";

export type Role = "guardian" | "delegate" | "relative" | "executor";

export interface VitalStatus {
  /** `attested` by one institution, `pending` during the delay, and `deceased` after it. */
  stage: "living" | "attested" | "pending" | "deceased";
  attesters: string[];
  effectiveMs: number | null;
  /** An institution that has asked for a reversal. */
  objector: string | null;
  guardianVetoed: boolean;
  /** The block time at which this status was verified. */
  timeMs: number;
}

export interface ExecutorChoice {
  executor: string;
  /** Null means all compartments. */
  compartments: string[] | null;
  days: number;
}

export interface Relation {
  patient: string;
  roles: Role[];
  /** The compartments that the roles allow the wallet to read. Denials are not subtracted. */
  compartments: string[];
  /** When the first of the roles ends, or null if there is none. */
  untilMs: number | null;
}

export interface Representative {
  identity: string;
  capacity: "guardian" | "delegate";
  not_after: number;
}

interface Account {
  representatives: Representative[];
  generation: number;
}

interface Provision {
  effect: string;
  actors: string[] | null;
  purposes: string[] | null;
  compartments: string[] | null;
  not_before: number | bigint;
  not_after: number | bigint;
}

interface Consent {
  patient: string;
  provisions: Provision[];
  granted_by: string;
  granted_ms: number;
  parent: string | null;
  generation: number;
}

interface Permit {
  role: Role;
  compartments: string[] | null;
  untilMs: number;
}

const DAY_MS = 86_400_000;
const PERSON_CODE = 3;
const RELATION_EVENTS = ["representation.appointed", "consent.granted", "death.executor_named"];
/** The purpose for which relatives, guardians and executors read. */
export const FAMILY_PURPOSE = "PATRQT";

export async function vitalStatus(session: Session, patient: string = session.identity): Promise<VitalStatus> {
  const { value, timeMs } = await session.stateAt("death", patient);
  const attesters: string[] = value?.attesters ?? [];
  const effectiveMs: number | null = value?.effective_ms ?? null;
  const stage = effectiveMs === null ? (attesters.length ? "attested" : "living") : timeMs < effectiveMs ? "pending" : "deceased";
  return { stage, attesters, effectiveMs, objector: value?.objector ?? null, guardianVetoed: value?.guardian_vetoed ?? false, timeMs };
}

/** Cancels all attestations of a death. A guardian passes the patient. */
export const vetoDeath = (session: Session, patient: string = session.identity): Promise<unknown> => session.act("death.veto", { patient });

export const nameExecutor = (session: Session, choice: ExecutorChoice): Promise<unknown> => session.act("death.name_executor", { ...choice });

/** Removes the executor. An executor who resigns passes the patient. */
export const removeExecutor = (session: Session, patient: string = session.identity): Promise<unknown> => session.act("death.remove_executor", { patient });

export async function executorOf(session: Session, patient: string = session.identity): Promise<ExecutorChoice | null> {
  const [choice, { generation }] = await Promise.all([session.state("executor", patient), accountOf(session, patient)]);
  return choice?.generation === generation ? { executor: choice.executor, compartments: choice.compartments, days: choice.days } : null;
}

const accountOf = async (session: Session, patient: string): Promise<Account> =>
  (await session.state("account", patient)) ?? { representatives: [], generation: 0 };

/** Returns the guardians and delegates whose term has not ended. */
export async function representativesOf(session: Session, patient: string = session.identity): Promise<Representative[]> {
  const { value, timeMs } = await session.stateAt("account", patient);
  return ((value as Account | null)?.representatives ?? []).filter((one) => timeMs < one.not_after);
}

/** Appoints a guardian. `untilMs` must be midnight UTC on 1 January, April, July or October. */
export async function appointGuardian(session: Session, representative: string, untilMs: number): Promise<unknown> {
  const changes: number = (await session.state("account", session.identity))?.changes ?? 0;
  return session.act("representation.appoint",
    { patient: session.identity, representative, capacity: "guardian", not_after: untilMs, changes, countersignature: null });
}

/** Dismisses a representative as the patient, or resigns as that representative. */
export const dismissRepresentative = (session: Session, patient: string, representative: string): Promise<unknown> =>
  session.act("representation.dismiss", { patient, representative });

/** Returns the other patients for whom the wallet has a role. */
export async function relations(session: Session): Promise<Relation[]> {
  const patients = new Set<string>();
  for await (const { subjects } of pastEvents(session.rpc, { kinds: RELATION_EVENTS, subject: session.identity })) patients.add(subjects[0]);
  patients.delete(session.identity);
  return (await Promise.all([...patients].map((patient) => relationTo(session, patient)))).filter(({ roles }) => roles.length > 0);
}

/** Returns the wallet's current roles for another patient. The list is empty if it has none. */
export async function relationTo(session: Session, patient: string): Promise<Relation> {
  try {
    const permits = await permitsFor(session, patient);
    const all: string[] = permits.length ? (await session.state("patient", patient))?.compartments ?? [] : [];
    return {
      patient,
      roles: [...new Set(permits.map(({ role }) => role))],
      compartments: all.filter((one) => permits.some(({ compartments }) => compartments?.includes(one) ?? true)),
      untilMs: permits.length ? Math.min(...permits.map(({ untilMs }) => untilMs)) : null,
    };
  } catch (error) {
    // A portal listener hides a patient's state from anyone who has no role.
    if ((error as { code?: string }).code !== UNAUTHORISED) throw error;
    return { patient, roles: [], compartments: [], untilMs: null };
  }
}

async function permitsFor(session: Session, patient: string): Promise<Permit[]> {
  const [theirs, own] = await Promise.all([vitalStatus(session, patient), vitalStatus(session)]);
  if (own.stage === "deceased") return [];
  const permits = theirs.stage === "deceased" ? await executorPermits(session, patient, theirs)
    : (await Promise.all([appointments(session, patient), relativePermits(session, patient, theirs.timeMs)])).flat();
  const deaths = [theirs, own].flatMap(({ stage, effectiveMs }) => (stage === "pending" && effectiveMs !== null ? [effectiveMs] : []));
  return permits.map((permit) => ({ ...permit, untilMs: Math.min(permit.untilMs, ...deaths) }));
}

async function executorPermits(session: Session, patient: string, { effectiveMs, timeMs }: VitalStatus): Promise<Permit[]> {
  const choice = await executorOf(session, patient);
  if (!choice || choice.executor !== session.identity) return [];
  const untilMs = (effectiveMs ?? 0) + choice.days * DAY_MS;
  return timeMs < untilMs ? [{ role: "executor", compartments: choice.compartments, untilMs }] : [];
}

async function appointments(session: Session, patient: string): Promise<Permit[]> {
  const own = (await representativesOf(session, patient)).find(({ identity }) => identity === session.identity);
  if (!own || (await isBlocked(session, session.identity, patient))) return [];
  const all: string[] = own.capacity === "guardian" ? (await session.state("patient", patient))?.compartments ?? [] : [];
  const entries = await Promise.all(all.map((compartment) => session.state("compartment", compartment)));
  return [{ role: own.capacity, compartments: all.filter((_, at) => entries[at].general), untilMs: Number(own.not_after) }];
}

async function relativePermits(session: Session, patient: string, timeMs: number): Promise<Permit[]> {
  const [{ generation }, ...indexed] = await Promise.all([accountOf(session, patient),
    indexedConsents(session, patient, session.identity), indexedConsents(session, patient, EVERYBODY)]);
  const permits = await Promise.all(indexed.flat().filter((consent) => consent.generation === generation).map(async (consent) => {
    const current = consent.provisions.filter((one) => one.effect === "permit" && one.actors?.includes(session.identity) &&
      one.purposes?.includes(FAMILY_PURPOSE) && one.not_before <= timeMs && timeMs < one.not_after);
    return current.length && (await grantorRemains(session, consent)) && !(await isSuspended(session, consent)) ? current : [];
  }));
  return permits.flat().map(({ compartments, not_after: end }) => ({ role: "relative", compartments, untilMs: Number(end) }));
}

/** Returns the unrevoked consents that the ledger indexes under a party. */
async function indexedConsents(session: Session, patient: string, party: string): Promise<Consent[]> {
  const ids: string[] = (await session.state("grants", patient, party))?.consents ?? [];
  return Promise.all(ids.map((id) => session.state("consent", id)));
}

/** A permit for a relative or a link lasts only while its grantor is the patient, or a guardian who is not blocked. */
export async function grantorRemains(session: Session, { patient, granted_by: grantor }: Pick<Consent, "patient" | "granted_by">): Promise<boolean> {
  if (grantor === patient) return true;
  const [representatives, isDenied] = await Promise.all([representativesOf(session, patient), isRestricted(session, grantor, patient)]);
  return !isDenied && representatives.some(({ identity, capacity }) => identity === grantor && capacity === "guardian");
}

/** Returns the code that identifies an account to a relative. It has check characters, and is not a secret. */
export const personCode = (identity: string): string => writeCode(PERSON_CODE, fromHex(identity));

/** Returns the patient account that a code identifies. It refuses with `portal.bad_person_code`. */
export async function personOfCode(session: Session, code: string): Promise<string> {
  const { kind, secret } = readCode(code, "portal.bad_person_code");
  const identity = toHex(secret);
  require(kind === PERSON_CODE && (await partyOf(session, identity))?.kind === "patient", "portal.bad_person_code", "no account has this code");
  return identity;
}
