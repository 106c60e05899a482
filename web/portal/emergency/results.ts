// What the emergency searches of this login have found, by the account that the clinician has chosen.

import type { Shift } from "../shift/shift.js";

export interface FoundPerson { accounts: string[]; name: string; born: string; sex: string }

export interface EmergencyResult {
  person: FoundPerson | null;
  doubtful: FoundPerson[];
  is_refused: boolean;
  not_searched: string[];
  /** Whether the search itself has failed. */
  hasFailed?: boolean;
  /** Whether `person` is a doubtful match that the clinician has chosen. */
  isDoubtful?: boolean;
}

const resultsByLogin = new WeakMap<Shift, Map<string, EmergencyResult>>();

export function keepResult(shift: Shift, id: string, result: EmergencyResult): void {
  resultsByLogin.set(shift, (resultsByLogin.get(shift) ?? new Map()).set(id, result));
}

export const resultFor = (shift: Shift, id: string): EmergencyResult | undefined => resultsByLogin.get(shift)?.get(id);

/** Returns the accounts of a result, beginning with `id`. */
export const accountsFound = (shift: Shift, id: string): string[] => [...new Set([id, ...(resultFor(shift, id)?.person?.accounts ?? [])])];
