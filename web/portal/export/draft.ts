// The state that the steps of one export share: its files, and the list of what it lacks.

import { Refused } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { Bag } from "./bag.ts";

export type Part = "record" | "consent" | "accounting" | "applications" | "disclosures" | "local reads" | "account";

/** Something that an export lacks. `subject` is the ID of the record, consent, institution or account. */
export interface Omission {
  part: Part;
  subject: string;
  code: string;
  reason: string;
}

/** The code of an omission that no retry can fill. */
export const ERASED = "erasure.erased";
export const INCOMPLETE = "export.incomplete";

export class Draft {
  readonly session: Session;
  readonly patient: string;
  /** False if a guardian exports. */
  readonly isOwn: boolean;
  readonly bag = new Bag();
  readonly omissions: Omission[] = [];

  constructor(session: Session, patient: string) {
    this.session = session;
    this.patient = patient;
    this.isOwn = patient === session.identity;
  }

  /** Lists an omission. An error that is not a refusal is a defect, so it ends the export. */
  omit(part: Part, subject: string, error: unknown): void {
    if (!(error instanceof Refused)) throw error;
    // A member that is down fails both requests of this part.
    if (part === "applications" && this.omissions.some((omission) => omission.part === part && omission.subject === subject)) return;
    this.omissions.push({ part, subject, code: error.code, reason: String(error.detail || error.code).toWellFormed() });
  }

  addJson(name: string, value: unknown): Promise<void> {
    return this.bag.add(name, JSON.stringify(value, null, 2));
  }
}
