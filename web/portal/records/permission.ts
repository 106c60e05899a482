// Predicts which compartments a wallet may read, so that the portal requests nothing that the ledger would refuse.

import { stands } from "../../client/consents.js";
import { classesOf } from "../../client/enrolment.js";
import { EVERYBODY, binds } from "../../client/blocks.ts";
import { FAMILY_PURPOSE, grantorRemains, relationTo, vitalStatus } from "../../client/family.ts";
import type { Refused } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import type { Provision } from "../pages/sharing-rules.js";

/** The compartments that the reader may read, with their categories, and when that permission expires. */
export interface Permission {
  categories: Record<string, string>;
  untilMs: number | null;
}

interface Consent {
  patient: string;
  granted_by: string;
  provisions: Provision[];
}

/** The party under which the ledger indexes consents that name nobody. */
export const NO_PERMISSION: Permission = { categories: {}, untilMs: null };

/** `shared` maps the compartments of a link to their categories. */
export async function readableCategories(session: Session, patient: string, shared?: Record<string, string>): Promise<Permission> {
  if (patient === session.identity) return { categories: await ownCategories(session), untilMs: null };
  const [granted, isDenied] = await Promise.all([shared ? linkPermission(session, patient, shared) : familyPermission(session, patient), denials(session, patient)]);
  return { ...granted, categories: Object.fromEntries(Object.entries(granted.categories).filter(([compartment]) => !isDenied(compartment))) };
}

/** After a recovery without a backup of the categories, the patient knows only which records are sensitive. */
async function ownCategories(session: Session): Promise<Record<string, string>> {
  try {
    return await classesOf(session);
  } catch (error) {
    if ((error as Refused).code !== "records.class_map_wrong") throw error;
    return unnamedCategories(session, (await session.state("patient", session.identity)).compartments);
  }
}

async function unnamedCategories(session: Session, compartments: string[]): Promise<Record<string, string>> {
  const entries = await Promise.all(compartments.map((compartment) => session.state("compartment", compartment)));
  return Object.fromEntries(compartments.map((compartment, at) => [compartment, entries[at].general ? "general" : "sensitive"]));
}

/** Only the patient's wallet knows which sensitive category a compartment has. */
async function familyPermission(session: Session, patient: string): Promise<Permission> {
  const { compartments, untilMs } = await relationTo(session, patient);
  return { categories: await unnamedCategories(session, compartments), untilMs };
}

async function linkPermission(session: Session, patient: string, shared: Record<string, string>): Promise<Permission> {
  const [consents, { stage, effectiveMs }] = await Promise.all([consentsFor(session, patient, session.identity), vitalStatus(session, patient)]);
  const valid = await Promise.all(consents.map((consent) => grantorRemains(session, consent)));
  return valid.includes(true) && stage !== "deceased" ? { categories: shared, untilMs: effectiveMs } : NO_PERMISSION;
}

/** Returns a function that says whether a denial to the reader, or to everybody, closes a compartment. */
async function denials(session: Session, patient: string): Promise<(compartment: string) => boolean> {
  const consents = (await Promise.all([EVERYBODY, session.identity].map((party) => consentsFor(session, patient, party)))).flat();
  const nowMs = Date.now();
  const binding = await Promise.all(consents.map((consent) => binds(session, consent, session.identity)));
  const isGuardian = binding.includes(false) && (await relationTo(session, patient)).roles.includes("guardian");
  return (compartment) => consents.filter((_, index) => binding[index] || !isGuardian).some(({ provisions }) => {
    const matching = provisions.filter((one) => !one.conditional && one.not_before <= nowMs && nowMs < one.not_after &&
      (one.actors?.includes(session.identity) ?? true) && (one.purposes?.includes(FAMILY_PURPOSE) ?? true) && (one.compartments?.includes(compartment) ?? true));
    const depth = Math.max(...matching.map((one) => one.depth));
    return matching.some((one) => one.depth === depth && one.effect === "deny"); // The deepest provision decides.
  });
}

/** Returns the consents that name a party and have not been revoked. */
async function consentsFor(session: Session, patient: string, party: string): Promise<Consent[]> {
  const ids: string[] = (await session.state("grants", patient, party))?.consents ?? [];
  const consents = await Promise.all(ids.map((id) => session.state("consent", id)));
  const valid = await Promise.all(consents.map((consent) => stands(session, consent)));
  return consents.filter((_, at) => valid[at]);
}
