// The draft of a patient-supplied record. It is stored encrypted beside the wallet until the ledger has the record.

import { newId } from "../../client/session.js";
import type { Home } from "../home.js";

export const KINDS = ["allergy", "medicine", "stopped", "file", "note", "measurement", "card"] as const;
export type Kind = (typeof KINDS)[number];

/** A line of the patient's medication list. `record` is absent for a prescription that is not in the chart. */
export interface ListedMedicine {
  key: string;
  label: string;
  concept: object;
  record?: { id: string; type: string; categories: readonly string[] };
}

export interface Draft {
  /** The id of the bundle, from which the ids of its records derive. A retry therefore adds nothing twice. */
  id: string;
  kind: Kind;
  /** `sent` means that the ledger may have the record, so the draft must not change any more. */
  step: "edit" | "check" | "sent";
  /** The form's values as they were typed. */
  values: Record<string, string>;
  file?: { name: string; mediaType: string; base64: string };
  category?: string;
  /** The medicine that the patient no longer takes. */
  medicine?: ListedMedicine;
}

const STORE = "uploads";

export const loadDraft = (home: Home, patient: string, kind: Kind): Draft =>
  home.things(STORE)?.[`${patient}/${kind}`] ?? { id: newId(), kind, step: "edit", values: {} };

export const kindsWithDrafts = (home: Home, patient: string): Kind[] => {
  const drafts = home.things(STORE) ?? {};
  return KINDS.filter((kind) => `${patient}/${kind}` in drafts);
};

/** Stores a draft, or deletes it if `draft` is undefined. */
export const storeDraft = (home: Home, patient: string, kind: Kind, draft: Draft | undefined): Promise<void> =>
  home.keepThings(STORE, (drafts) => ({ ...drafts, [`${patient}/${kind}`]: draft }));
