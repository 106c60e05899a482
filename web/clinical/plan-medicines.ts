// Decides whether a plan may ask for a medicine. `formats/care_plans/prescribed.py` follows the same rules.

import { codings, distinct, type Json, object, text } from "./elements.ts";
import { substanceKey } from "./substance-names.ts";
import type { ListItem, ReconciledList } from "./types.ts";

type PrescriptionState = "prescribed" | "ended" | "absent";

const ORDER_TYPES = ["MedicationRequest", "MedicationStatement"];
const VACCINE = /\/sid\/cvx\||\/atc\|J07|vaccin|impf/i;

const namesOf = (product: unknown): string[] => distinct([object(product).text, ...codings(product).map(({ display }) => display)].map(text));

/** Returns whether a CodeableConcept names a vaccine, which staff give without a prescription. */
export const isVaccine = (product: unknown): boolean =>
  [...codings(product).map(({ system, code }) => `${text(system)}|${text(code)}`), ...namesOf(product)].some((name) => VACCINE.test(name));

function stateOf({ medication, entries }: ListItem): PrescriptionState {
  if (!medication || medication.isPaused || (medication.decision?.kind === "stop" && !medication.shown.length)) return "ended";
  const orders = entries.filter(({ type, confirmed, negated, record }) =>
    ORDER_TYPES.includes(type) && confirmed && !record.isPatientSupplied && !(negated && type === "MedicationRequest"));
  // A pharmacy has dispensed a completed order in full, and the plan then reminds the patient of its renewal.
  const isRenewable = orders[0]?.type === "MedicationRequest" && orders[0].status?.code === "completed";
  return isRenewable || orders.some((order) => medication.shown.includes(order)) ? "prescribed" : "absent";
}

/** Returns what the medication list says about a plan's medicine. */
export function prescriptionState({ current, negated, past }: ReconciledList, product: unknown, isWanted: (resource: Json) => boolean): PrescriptionState {
  const keys = distinct(namesOf(product).map(substanceKey));
  const states = new Set([...current, ...negated, ...past]
    .filter(({ entries }) => entries.some(({ title, record }) => keys.includes(substanceKey(title)) || isWanted(object(record.resource)))).map(stateOf));
  return states.has("prescribed") ? "prescribed" : states.has("ended") ? "ended" : "absent";
}
