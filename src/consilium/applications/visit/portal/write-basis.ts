// Lets a clinic file a booked visit as confirmed, so that the patient is not asked about each entry (contracts/writing/reasons.py).

import { isAway, Refused } from "consilium-web/client/refused.js";
import { newId, type Session } from "consilium-web/client/session.js";
import { DAY_MS } from "./times.js";

const BASIS_MS = 365 * DAY_MS;
/** It is the same for every booking, so that the order does not reveal the day of the visit. */
const ORDER_MS = 360 * DAY_MS;

/** Returns when the clinic's enrolment of the patient, its treatments and its orders stop being a basis to write. */
async function basisEndMs(session: Session, clinic: string, patient: string): Promise<number> {
  const [account, ties, treating] = await Promise.all([
    session.state("identity", patient), session.state("ties", patient, clinic), session.state("treating", patient, clinic)]);
  const load = (name: string, ids: (string | undefined)[]): Promise<({ not_after: bigint; ended_ms?: bigint | null } | null)[]> =>
    Promise.all(ids.flatMap((id) => (id ? [session.state(name, id)] : [])));
  const [orders, treatments] = await Promise.all([
    load("order", [ties?.invitation, ties?.order]), load("relationship", [ties?.treatment, ...(treating?.relationships ?? [])])]);
  return Math.max(
    account?.sponsor === clinic ? Number(account.since_ms) + BASIS_MS : 0,
    ...orders.map((order) => Number(order?.not_after ?? 0)),
    ...treatments.map((treatment) => (treatment ? Number(treatment.ended_ms ?? treatment.not_after) + BASIS_MS : 0)),
  );
}

/** Places an order unless the clinic has a basis until the day after the visit. If the ledger refuses it, the booking still goes ahead. */
export async function authoriseFiling(session: Session, clinic: string, patient: string, visitEndMs: number): Promise<void> {
  if ((await basisEndMs(session, clinic, patient)) > visitEndMs + DAY_MS) return;
  const { timeMs } = await session.stateAt("identity", clinic);
  try {
    await session.act("writing.order", { order: newId(), patient, author: clinic, not_after: timeMs + ORDER_MS });
  } catch (error) {
    if (!(error instanceof Refused) || isAway(error)) throw error;
  }
}
