// Builds what a patient sends to a pharmacy with her order: her ordinary allergies and medicines, and any stop of the prescribed one.

import { codes, codings, objects, text } from "consilium-web/clinical/elements.ts";
import { conceptFinder } from "consilium-web/portal/chart/concepts.ts";
import { contextOf, isSensitive, type PortalItem, type PortalRecord } from "consilium-web/portal/chart/context.ts";
import type { ChartSource } from "consilium-web/portal/records/source.ts";
import { allergyLines } from "./allergies.ts";
import { hasDrugAllergyCode, isAllergyDiagnosis } from "./allergy-diagnoses.ts";
import { chartIdentifier, type Medicine, recordOf } from "./medications.ts";
import { type SharedItem, type SharedLists, withinLimits } from "./shared-lists.ts";
import { type Stop, stopOf } from "./stops.ts";

export interface Attachment {
  /** It is null if the chart cannot be read. */
  lists: SharedLists | null;
  stop: Stop | null;
}

const hasRecord = ({ entries }: PortalItem, record: PortalRecord | null): boolean => entries.some((entry) => entry.record === record);

/** The issuer says whether a prescription is ordinary, because its chart entry may still be on its way. A sensitive entry overrules that. */
function isOrdinary(medicine: Medicine, source: ChartSource): boolean {
  const orderId = chartIdentifier(medicine.code).value;
  return Boolean(medicine.isOrdinary) && !source.records.some((record) => isSensitive(record) && objects(record.resource.identifier).some(({ value }) => value === orderId));
}

function listsOf(source: ChartSource, prescribed: PortalRecord | null, otherPrescriptions: PortalRecord[], isIncomplete: boolean): SharedLists {
  const records = [...source.records.filter((record) => !isSensitive(record)), ...otherPrescriptions, ...(prescribed ? [prescribed] : [])];
  const { allergies, medications, problems } = contextOf(source, records, true).chart;
  const conceptOf = conceptFinder(records);
  const shared = ({ title, medication, entry: { record } }: PortalItem): SharedItem => ({
    name: title,
    codes: codings([conceptOf(record), ...objects(record.resource.reaction).map(({ substance }) => substance)]).map(({ system, code }) => [text(system), text(code)]),
    ...((!record.confirmed || medication?.isPaused || codes(record.resource.verificationStatus).includes("unconfirmed")) && { is_certain: false }),
    ...(record.isPatientSupplied && { is_reported: true }),
  });
  const allergens = [...allergies.current, ...allergies.unconfirmed.filter(({ entry }) => !entry.negated)].map((item) => {
    const categories = codes(item.entry.record.resource.category);
    return { ...shared(item), ...(categories.length && categories.every((name) => ["food", "environment"].includes(name)) && { is_not_drug: true }) };
  });
  const diagnosedAllergens = [...problems.current, ...problems.unconfirmed, ...problems.past].flatMap((item) => {
    const allergen = shared(item);
    const isDenied = item.entry.negated || codes(item.entry.record.resource.verificationStatus).includes("refuted");
    // The pharmacy still checks a name in which it finds a drug, whatever `is_not_drug` says.
    return !isDenied && isAllergyDiagnosis(item.title, allergen.codes ?? [], problems.past.includes(item))
      ? [{ ...allergen, is_not_drug: !hasDrugAllergyCode(allergen.codes ?? []) }] : [];
  });
  const possiblyTaken = medications.unconfirmed.filter(({ entry }) => !entry.negated && !["stopped", "cancelled"].includes(entry.status?.code ?? ""));
  const medicines = [...medications.current, ...possiblyTaken].filter(({ entries }) => entries.some(({ record }) => record !== prescribed)).map((item) => ({
    ...shared(item), details: [item.value, ...item.warnings.map((warning) => warning.text)].filter(Boolean).join(" · "),
    ...(hasRecord(item, prescribed) && { is_prescribed: true }),
  }));
  return withinLimits({
    allergies: allergyLines(allergies, diagnosedAllergens.map(({ name }) => name)),
    chart: { allergens: [...allergens, ...diagnosedAllergens], medicines, is_incomplete: isIncomplete },
  });
}

/** Describes a loaded chart for the pharmacy that gets `ordered`. `isIncomplete` means that some of the `prescriptions` may be missing. */
export function attachmentOf(source: ChartSource, ordered: Medicine, prescriptions: Medicine[], isIncomplete: boolean): Attachment {
  const prescribed = recordOf(source.session, ordered);
  const otherRecords = prescriptions.filter((medicine) => medicine.code !== ordered.code && isOrdinary(medicine, source))
    .flatMap((medicine) => recordOf(source.session, medicine) ?? []);
  const isWhole = ["complete", "partial"].includes(source.availability("allergies"));
  return {
    lists: isWhole || source.records.length ? listsOf(source, prescribed, otherRecords, isIncomplete || !isWhole) : null,
    // A sensitive stop counts too, because the pharmacist sees the prescribed medicine anyway.
    stop: prescribed && stopOf(source.records, prescribed),
  };
}
