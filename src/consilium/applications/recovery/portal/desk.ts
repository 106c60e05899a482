// What the reception pages share: the patient that the gateway describes, and the fields that find one.

import { short } from "consilium-web/portal/parts/names.js";
import { download, type Field, type FoundPatient, t } from "consilium-web/portal/parts/kit.ts";

export interface Patient {
  account: string;
  name: string;
  is_managed: boolean;
  /** Whether reception can enrol the patient without a second hospital. */
  is_new: boolean;
  generation: number;
  compartments: string[];
  guardians: { account: string; name: string; until_ms: number }[];
  recovery_wait_ms: number;
  /** Whether the network lets reception enrol a patient who has a guardian, and end a guardianship. */
  has_strict_powers: boolean;
  /** The latest end of a guardian's term. It is null for an adult. */
  latest_term_end_ms: number | null;
}

const TEXT_CHARS_MAX = 200;
const GUARDIANSHIP_QUARTERS_MAX = 20;

export const textField = (name: string, label: string): Field => ({ name, label, maxLength: TEXT_CHARS_MAX });

/** Returns the search for a picked patient. The route needs a whole date, and accepts any day of a recorded year or month. */
export const searchFor = ({ id, born }: Pick<FoundPatient, "id" | "born">): { number: string; born: string } => ({ number: id, born: born + "1900-01-01".slice(born.length) });

export const nameOrId = (name: string, account: string): string => name || t("reception.stranger", { id: short(account) });

/** A guardianship ends at the start of a quarter, so that its end reveals no birthday. */
export function quarterDays(latestMs: number | null): number[] {
  const now = new Date();
  const quarter = now.getUTCMonth() - (now.getUTCMonth() % 3);
  return Array.from({ length: GUARDIANSHIP_QUARTERS_MAX }, (_, index) => Date.UTC(now.getUTCFullYear(), quarter + 3 * (index + 1)))
    .filter((timeMs) => timeMs <= (latestMs ?? Infinity));
}

export const saveRequest = (name: string, request: unknown): void => download(name, new Blob([JSON.stringify(request, null, 2)], { type: "application/json" }));
