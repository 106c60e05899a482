// Derives a booking's secret from the wallet of the person who books, so that each of their devices can cancel or move it.
//
// An Ed25519 signature is deterministic, and nobody else can compute it. The clinic therefore still cannot sign for the patient.

import { tagged } from "consilium-web/client/hash.js";
import { SECRET_BYTES } from "consilium-web/client/codes.js";
import type { Session } from "consilium-web/client/session.js";
import { fromHex } from "consilium-web/msgpack.js";
import { newSlip, type Slip, slipOf } from "./keys.js";

/** The ledger accepts a secret only once, so each booking of the same slot needs another. */
const BOOKINGS_PER_SLOT_MAX = 16;

function slipsFor({ wallet, chainId }: Session, patient: string, offer: string, place: number): Slip[] {
  const slot = new TextEncoder().encode(`${patient} ${offer} ${place}`);
  const seed = wallet.sign(tagged("consilium/visit/wallet-slip/1", fromHex(chainId), slot));
  return Array.from({ length: BOOKINGS_PER_SLOT_MAX }, (_, index) =>
    slipOf(tagged("consilium/visit/wallet-slip-seed/1", seed, Uint8Array.of(index)).subarray(0, SECRET_BYTES)));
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
