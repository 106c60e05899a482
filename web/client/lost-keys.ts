// Removes a lost device, and reviews what lost keys granted (client/operations/consent/lost_keys.py).

import { fromHex, packed, toHex } from "../msgpack.js";
import { CLASSES, classCommitment, classesOf } from "./enrolment.js";
import { pastEvents } from "./events.js";
import { executorOf, representativesOf } from "./family.ts";
import { tagged } from "./hash.js";
import { UNAUTHORISED } from "./rpc.js";
import type { Session } from "./session.js";
import { commitmentsOf, makeSecret } from "./sharing.js";
import { isSuspended, predatesLoss } from "./suspension.ts";
import type { Wallet } from "./wallet.js";

/** Something that lost keys granted. `id` is the consent's id, or else the person's. `grantee` is null for everyone. */
export interface SuspendedGrant {
  kind: "permit" | "link" | "guardian" | "delegate" | "executor";
  id: string;
  patient: string;
  grantee: string | null;
  /** The consent's permit provisions. A representative and an executor have none. */
  permits: Permit[];
  grantedMs: number | null;
  untilMs: number | null;
}

export interface Permit {
  effect: string;
  actors: string[] | null;
  purposes: string[] | null;
  compartments: string[] | null;
  not_after: number | bigint;
}

/** Returns a new wallet's signature that it agrees to hold the account. */
export function newKeyProof(chainId: string, wallet: Wallet, generation: number): string {
  const signed = [...[chainId, wallet.identity, wallet.signingKey, wallet.encryptionKey].map(fromHex), BigInt(generation)];
  return toHex(wallet.sign(tagged("consilium/take-over/1", packed(signed))));
}

/**
 * Replaces the patient's keys with those of `fresh`, and returns that wallet with its compartment secrets. `save` must store
 * it durably, and is awaited before anything is published. After an interruption, pass the saved wallet again.
 * Afterwards, call `deliverShares` with a session of the new wallet.
 */
export async function removeDevice(session: Session, fresh: Wallet, save: (wallet: Wallet) => unknown): Promise<Wallet> {
  const { chainId, identity: patient } = session;
  const [account, chart, classes] = await Promise.all([session.state("account", patient), session.state("patient", patient), knownClasses(session)]);
  const compartments: string[] = chart?.compartments ?? [];
  const nextEpochs = await Promise.all(compartments.map(async (compartment) => {
    const epoch: number = (await session.state("compartment", compartment)).epoch + 1;
    const { commitments, custodians } = await session.state("epoch", compartment, epoch - 1);
    const saved = fresh.compartments.find((kept) => kept.compartment === compartment && kept.epoch === epoch)?.secret;
    const isReusable = saved?.custodians === custodians.length && saved.coefficients.length === commitments.length;
    return { compartment, epoch, custodians, secret: isReusable ? saved : makeSecret(commitments.length, custodians.length) };
  }));
  const wallet = fresh.speakingFor(patient).keeping(...nextEpochs.map(({ compartment, epoch, secret }) => ({ compartment, epoch, secret })));
  await save(wallet);
  await session.act("lost_keys.replace", {
    patient, key: wallet.signingKey, encryption_key: wallet.encryptionKey, proof: newKeyProof(chainId, wallet, account?.generation ?? 0),
    epochs: nextEpochs.map(({ compartment, secret, custodians }) => ({ compartment, commitments: commitmentsOf(secret), custodians })),
    class_commitments: classes ? compartments.map((id) => classCommitment({ chainId, identity: patient, wallet }, id, CLASSES.indexOf(classes[id]))) : [],
  });
  return wallet;
}

async function knownClasses(session: Session): Promise<Record<string, string> | null> {
  try {
    return await classesOf(session);
  } catch (error) {
    if ((error as { code?: string }).code !== "records.class_map_wrong") throw error;
    return null;
  }
}

/** Returns the grants that wait for the patient's confirmation: the representatives, the executor, and then the permits. */
export async function suspendedGrants(session: Session): Promise<SuspendedGrant[]> {
  const patient = session.identity;
  const { value: suspension, timeMs } = await session.stateAt("suspension", patient);
  if (!suspension) return [];
  const [account, executor, permits] = await Promise.all([session.state("account", patient), executorOf(session), suspendedPermits(session, timeMs)]);
  // An account claim ends the suspended appointments.
  if (account.generation !== suspension.generation) return permits;
  const appointment = (kind: SuspendedGrant["kind"], id: string, untilMs: number | null): SuspendedGrant =>
    ({ kind, id, patient, grantee: id, permits: [], grantedMs: null, untilMs });
  const appointed = new Set(account.representatives.map(({ identity }: { identity: string }) => identity));
  const representatives: { identity: string; capacity: "guardian" | "delegate"; not_after: number }[] = suspension.representatives;
  return [
    ...representatives.filter(({ identity, not_after: end }) => timeMs < end && !appointed.has(identity))
      .map(({ identity, capacity, not_after: end }) => appointment(capacity, identity, Number(end))),
    ...(suspension.executor && !executor ? [appointment("executor", suspension.executor.executor, null)] : []),
    ...permits,
  ];
}

async function suspendedPermits(session: Session, timeMs: number): Promise<SuspendedGrant[]> {
  const ids: string[] = [];
  for await (const { data } of pastEvents(session.rpc, { kinds: ["consent.granted"], subject: session.identity })) ids.push(data.consent);
  const grants = await Promise.all(ids.map((id) => suspendedPermit(session, id, timeMs)));
  return grants.filter((grant) => grant !== null);
}

/** This follows `awaits_review` in contracts/access/lost_keys.py. */
async function suspendedPermit(session: Session, id: string, timeMs: number): Promise<SuspendedGrant | null> {
  const consent = await session.state("consent", id);
  if (!consent || consent.revoked_ms !== null || ![consent.patient, consent.granted_by].includes(session.identity)) return null;
  const permits: Permit[] = consent.provisions.filter((provision: Permit) => provision.effect === "permit" && timeMs < provision.not_after);
  if (!permits.length || !(await isSuspended(session, consent)) || !(await mayReview(session, consent))) return null;
  if (consent.generation !== ((await session.state("account", consent.patient))?.generation ?? 0)) return null;
  const grantee = permits[0].actors?.[0] ?? null;
  const isLink = grantee !== null && (await session.state("door", grantee)) !== null;
  return { kind: isLink ? "link" : "permit", id, patient: consent.patient, grantee, permits, grantedMs: consent.granted_ms,
    untilMs: Math.max(...permits.map((permit) => Number(permit.not_after))) };
}

async function mayReview(session: Session, { patient, granted_ms: grantedMs }: { patient: string; granted_ms: number }): Promise<boolean> {
  if (patient === session.identity) return true;
  try {
    const isRepresentative = (await representativesOf(session, patient)).some(({ identity }) => identity === session.identity);
    return isRepresentative && !(await predatesLoss(session, patient, grantedMs));
  } catch (error) {
    // A portal listener hides a patient's state from a former representative.
    if ((error as { code?: string }).code !== UNAUTHORISED) throw error;
    return false;
  }
}

/** Confirms a suspended grant on its original terms, or ends it. A consent's denials stay in force either way. */
export async function reviewGrant(session: Session, { kind, id, grantee }: SuspendedGrant, isConfirmed: boolean): Promise<unknown> {
  const reviewedKind = kind === "permit" || kind === "link" ? "consent" : kind === "executor" ? kind : "representative";
  const operations: [string, Record<string, unknown>][] = [["lost_keys.review", { kind: reviewedKind, grant: id, is_confirmed: isConfirmed }]];
  const endsOwnLink = kind === "link" && !isConfirmed && grantee !== null && (await session.state("identity", grantee)).sponsor === session.identity;
  if (endsOwnLink) operations.push(["guest.dismiss", { guest: grantee }]);
  return session.submit(operations);
}
