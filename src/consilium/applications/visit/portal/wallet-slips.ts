// Derives a booking's secret from the wallet of the person who books, so that each of their devices can cancel or move it.
//
// Only the holder of that wallet can compute the secret, so the clinic cannot sign for the patient.

import type { Session } from "consilium-web/client/session.js";
import { fromHex } from "consilium-web/msgpack.js";
import { newSlip, type Slip, slipOf } from "./keys.js";

/** The ledger accepts a secret only once, so each booking of the same slot needs another. */
const BOOKINGS_PER_SLOT_MAX = 16;

function slipsFor({ wallet, chainId }: Session, patient: string, offer: string, place: number): Slip[] {
  const slot = new TextEncoder().encode(`${patient} ${offer} ${place}`);
  return Array.from({ length: BOOKINGS_PER_SLOT_MAX }, (_, index) => slipOf(wallet.ownId("visit.slip", fromHex(chainId), slot, Uint8Array.of(index))));
}

/** Returns the first derived slip with which nobody has booked this slot, or a random one if all are used. */
export async function unusedSlip(session: Session, patient: string, offer: string, place: number): Promise<Slip> {
  for (const slip of slipsFor(session, patient, offer, place)) {
    if (!(await session.state("visit", slip.visit))) return slip;
  }
  return newSlip();
}

/** Returns the slip of a visit that was booked with this wallet, on any device. */
export async function recoverSlip(session: Session, patient: string, visitId: string): Promise<Slip | undefined> {
  const visit = await session.state("visit", visitId);
  return visit ? slipsFor(session, patient, visit.offer, Number(visit.place)).find((slip) => slip.visit === visitId) : undefined;
}
