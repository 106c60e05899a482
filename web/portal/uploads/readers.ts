// Tells a patient whether any institution can read what she has added, and offers to share it if none can.

import { html, nothing } from "lit";
import type { Session } from "../../client/session.js";
import { factsOf } from "../pages/sharing-facts.js";
import { basisOf } from "../pages/sharing-rules.js";
import { name, sentence } from "../parts/sentence.js";
import { t } from "./texts.ts";

/** The compartments that no institution may read for treatment, and the institution that enrolled the patient. */
export interface Unread {
  practice: string;
  compartmentsByCategory: Map<string, string>;
}

export async function loadUnread(session: Session, patient: string): Promise<Unread> {
  const [facts, identity] = await Promise.all([factsOf(session, patient), session.state("identity", patient)]);
  const readers = [...facts.people].filter(([id]) => !facts.relatives.has(id)).map(([id, employer]) => (employer ? [id, employer] : [id]));
  const isRead = (compartment: string): boolean => readers.some((parties) => !["denied", "nobody"].includes(basisOf(facts, parties, compartment, "TREAT")));
  const unread = facts.compartments.filter((compartment) => !isRead(compartment));
  return { practice: identity.sponsor, compartmentsByCategory: new Map(unread.map((compartment) => [facts.classes[compartment], compartment])) };
}

/** Renders a warning if nobody may read a category. With `offersSharing`, a link opens the permission for her practice. */
export function unreadWarning(session: Session, unread: Unread | null, category: string, offersSharing = false): unknown {
  const compartment = unread?.compartmentsByCategory.get(category);
  if (!unread || !compartment) return nothing;
  const href = `#/sharing/allow/${unread.practice}/TREAT${category === "general" ? "" : `/${compartment}`}`;
  return html`<p class="told care">${t(offersSharing ? "uploads.unread" : "uploads.unread.before")}</p>
    ${offersSharing ? html`<p>${sentence("uploads.unread.practice", { who: name(session, unread.practice) })}</p>
      <p><a class="button" href=${href}>${t("uploads.unread.share")}</a></p>` : nothing}`;
}
