// A patient's choice about sharing with the providers who treat her (contracts/people/choices.py).

import { FOREVER } from "./codec.js";
import { newId, type Session } from "./session.js";

export type Decision = "agreed" | "refused";

export interface Choice {
  decision: Decision;
  method: "desk" | "guardian" | "import" | "key";
  /** The provider that recorded the choice, or null if a person used their own key. */
  recorded_by: string | null;
  chosen_ms: number;
  permits_ended_ms: number;
  form: string | null;
}

/** `copied` comes from another of the patient's accounts, and prevails. */
export interface Choices {
  own: Choice | null;
  copied: Choice | null;
}

/** The members' default for a patient who has not been asked, and the members that treat patients. */
export interface SharingRule {
  default: "opt-in" | "opt-out";
  providers: string[];
}

export const choicesOf = async (session: Session, patient: string): Promise<Choices> =>
  (await session.state("choices", patient)) ?? { own: null, copied: null };

/** Returns whether a treatment opens the general records to a provider. The preference `opt_out` overrides this. */
export function isShared({ own, copied }: Choices, rule: SharingRule | null): boolean {
  const choice = copied ?? own;
  return choice ? choice.decision === "agreed" : rule?.default !== "opt-in";
}

/** Returns whether a refusal has ended a consent's permits. A delegated consent follows its parent. */
export async function isEndedByRefusal(session: Session, consent: { patient: string; parent: string | null; granted_ms: number }): Promise<boolean> {
  const { own, copied } = await choicesOf(session, consent.patient);
  const endedMs = Math.max(own?.permits_ended_ms ?? 0, copied?.permits_ended_ms ?? 0);
  if (!endedMs) return false;
  const original = (consent.parent && (await session.state("consent", consent.parent))) || consent;
  return original.granted_ms < endedMs;
}

/** Records the choice of the patient or her guardian. A refusal ends her earlier permits, unless she keeps them. */
export async function choose(session: Session, decision: Decision, { patient = session.identity, keepsPermits = false } = {}): Promise<void> {
  // The ledger replaces a time in the future with the block's, so this device's clock does not matter.
  await session.act("sharing.choose", { patient, form: newId(), decision, chosen_ms: FOREVER, is_imported: false,
    ends_permits: decision === "refused" && !keepsPermits, countersignature: null });
}
