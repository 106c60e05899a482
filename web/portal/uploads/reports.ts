// What a patient reports for her lists: an allergy, a medicine that she buys, or one that she no longer takes.

import { securityCodings } from "../../client/contributions.ts";
import type { Session } from "../../client/session.js";
import { conceptFinder } from "../chart/concepts.ts";
import { contextOf } from "../chart/context.ts";
import { loadPrescriptions } from "../chart/prescriptions.ts";
import type { Home } from "../home.js";
import type { Field } from "../parts/form.ts";
import { walletSource } from "../records/wallet-source.ts";
import type { Draft, Kind, ListedMedicine } from "./draft.ts";
import type { Resource } from "./health-card.ts";
import { t } from "./texts.ts";

const HL7 = "http://terminology.hl7.org/CodeSystem/";
const TEXT_CHARS_MAX = 120;

const coded = (system: string, code: string) => ({ coding: [{ system: HL7 + system, code }] });

export const isReport = (kind: Kind): boolean => ["allergy", "medicine", "stopped"].includes(kind);

/** Loads the medicines that the patient's list shows as current. It throws if the chart cannot be read. */
export async function loadListedMedicines(session: Session, home: Home, patient: string): Promise<ListedMedicine[]> {
  const source = walletSource({ session, home, patient });
  const prescriptions = await loadPrescriptions(session, home.thingsOf(patient));
  await source.whenLoaded();
  if (source.failure) throw source.failure;
  const records = [...source.records, ...prescriptions.records];
  const { current, unconfirmed } = contextOf(source, records, false).chart.medications;
  const conceptOf = conceptFinder(records);
  return [...current, ...unconfirmed.filter(({ entry }) => entry.status?.code !== "stopped")].map((item) => {
    const { record, type, title } = [item.entry, ...item.entries].find((entry) => !entry.record.prescription) ?? item.entry;
    return {
      key: item.key, label: [item.title, item.value].filter(Boolean).join(" · "), concept: { text: title, ...conceptOf(record) },
      ...(!record.prescription && { record: { id: record.recordId, type, categories: record.categories } }),
    };
  });
}

/** A stopped medicine has no field for a reason, because a reason can be more sensitive than the medicine. */
export function reportFields(kind: Kind, initial: Draft["values"], medicines: ListedMedicine[]): Field[] {
  if (kind === "stopped") {
    return [{ name: "medicine", type: "radios", label: t("uploads.stopped.title"), hint: t("uploads.stopped.hint"), value: initial.medicine,
      choices: medicines.map(({ key, label }) => ({ value: key, label })) }];
  }
  return [{ name: "title", label: t(`uploads.${kind}.title`), hint: t(`uploads.${kind}.hint`), value: initial.title, maxLength: TEXT_CHARS_MAX },
    { name: "text", label: t(`uploads.${kind}.text`), value: initial.text, maxLength: TEXT_CHARS_MAX, optional: true }];
}

export const reportSummary = ({ kind, values, medicine }: Draft): [string, unknown][] => (medicine ? [[t("uploads.stopped.title"), medicine.label]]
  : [[t(`uploads.${kind}.title`), values.title], [t(`uploads.${kind}.text`), values.text.trim()]]);

/** Returns a report's resource. Its security labels let a clinician who confirms it file the confirmation in the same categories. */
export function reportResource({ kind, values, medicine, category = "" }: Draft, patient: object): Resource {
  const [concept, details, now] = [{ text: values.title.trim() }, values.text.trim(), new Date().toISOString()];
  const categories = medicine?.record?.categories ?? (category === "general" ? [] : [category]);
  const labels = categories.length ? { meta: { security: securityCodings(categories) } } : {};
  if (kind === "allergy") {
    return {
      resourceType: "AllergyIntolerance", ...labels, clinicalStatus: coded("allergyintolerance-clinical", "active"),
      verificationStatus: coded("allergyintolerance-verification", "unconfirmed"), code: concept, patient, asserter: patient, recordedDate: now,
      ...(details && { reaction: [{ manifestation: [{ text: details }] }] }),
    };
  }
  return {
    resourceType: "MedicationStatement", ...labels, status: medicine ? "stopped" : "active", medicationCodeableConcept: medicine?.concept ?? concept,
    subject: patient, informationSource: patient, dateAsserted: now, ...(details && { dosage: [{ text: details }] }),
    ...(medicine?.record && { derivedFrom: [{ reference: `${medicine.record.type}/${medicine.record.id}` }] }),
  };
}
