// Whether a loss of keys has suspended a consent's permits (contracts/access/consent.py, `is_suspended`).

import { UNAUTHORISED } from "./rpc.js";
import type { Session } from "./session.js";

export interface GrantedConsent {
  patient: string;
  granted_by: string;
  granted_ms: number;
  parent: string | null;
}

/** Returns whether a person has replaced lost keys at or after `timeMs`. */
export async function predatesLoss(session: Session, person: string, timeMs: number): Promise<boolean> {
  try {
    const suspension = await session.state("suspension", person);
    return suspension !== null && timeMs <= suspension.replaced_ms;
  } catch (error) {
    // A portal listener does not show a guardian's state to the patient. The ledger still applies the suspension.
    if ((error as { code?: string }).code !== UNAUTHORISED) throw error;
    return false;
  }
}

/** Returns whether the patient or the grantor has replaced lost keys since the grant. A delegated consent follows its parent. */
export async function isSuspended(session: Session, consent: GrantedConsent): Promise<boolean> {
  const original: GrantedConsent = (consent.parent && (await session.state("consent", consent.parent))) || consent;
  const parties = [...new Set([original.patient, original.granted_by])];
  return (await Promise.all(parties.map((party) => predatesLoss(session, party, original.granted_ms)))).includes(true);
}
