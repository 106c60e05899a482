// Says where each resource type keeps its name and its date, and to which category it belongs.

import { isReadings } from "./bundles.ts";
import { codes, list, lookup, select, type Json } from "./elements.ts";
import { typeOf } from "./references.ts";
import type { Category } from "./types.ts";

interface TypeRule {
  category: Category;
  /** Paths to the name, in order of preference. */
  title: string[];
  /** Paths to the clinical date, in order of preference. */
  date: string[];
}

const paths = (names: string) => names.split(" ").filter(Boolean);
const rule = (category: Category, title: string, date = ""): TypeRule => ({ category, title: paths(title), date: paths(date) });

const MEDICATION = "medicationCodeableConcept medicationReference";
const EFFECTIVE = "effectiveDateTime effectiveInstant effectivePeriod.start effectivePeriod.end effectiveTiming.event";
const OCCURRENCE = "occurrenceDateTime occurrencePeriod.start";
const ANY_TITLE = "title code name type description";
const ANY_DATE = `date dateTime ${EFFECTIVE} ${OCCURRENCE} started created authoredOn authored sent issued recorded period.start timestamp`;

const RULES: Record<string, TypeRule> = {
  AdverseEvent: rule("problems", "event", "date recordedDate"),
  AllergyIntolerance: rule("allergies", "code reaction.substance", "recordedDate onsetDateTime onsetPeriod.start lastOccurrence"),
  Appointment: rule("appointments", "description serviceType appointmentType specialty reasonCode", "start requestedPeriod.start"),
  Binary: rule("documents", ""),
  Bundle: rule("documents", "entry.resource.title entry.resource.code", "entry.resource.date timestamp"),
  CarePlan: rule("care", "title category", "period.start created"),
  CareTeam: rule("care", "name category", "period.start"),
  Claim: rule("billing", "item.productOrService type", "billablePeriod.start created"),
  ClaimResponse: rule("billing", "type", "created"),
  ClinicalImpression: rule("documents", "code description", `${EFFECTIVE} date`),
  Communication: rule("documents", "topic category", "sent received"),
  Composition: rule("documents", "title type", "date"),
  Condition: rule("problems", "code", "onsetDateTime onsetPeriod.start recordedDate"),
  Consent: rule("care", "category scope", "dateTime"),
  Coverage: rule("billing", "type payor", "period.start"),
  DetectedIssue: rule("alerts", "code", "identifiedDateTime identifiedPeriod.start"),
  Device: rule("devices", "type deviceName.name"),
  DeviceRequest: rule("care", "codeCodeableConcept codeReference", `${OCCURRENCE} authoredOn`),
  DeviceUseStatement: rule("devices", "device", "timingDateTime timingPeriod.start recordedOn"),
  DiagnosticReport: rule("results", "code", `${EFFECTIVE} issued`),
  DocumentReference: rule("documents", "type description content.attachment.title", "date context.period.start content.attachment.creation"),
  Encounter: rule("encounters", "type serviceType class", "period.start period.end"),
  ExplanationOfBenefit: rule("billing", "item.productOrService type", "billablePeriod.start created"),
  FamilyMemberHistory: rule("family", "relationship name", "date"),
  Flag: rule("alerts", "code", "period.start"),
  Goal: rule("care", "description", "startDate statusDate"),
  ImagingStudy: rule("results", "description procedureCode modality series.modality", "started"),
  Immunization: rule("immunizations", "vaccineCode", "occurrenceDateTime recorded"),
  ImmunizationRecommendation: rule("care", "", "date"),
  Invoice: rule("billing", "type", "date"),
  Location: rule("directory", "name"),
  Media: rule("documents", "content.title modality type", "createdDateTime createdPeriod.start issued"),
  Medication: rule("medications", "code ingredient.itemCodeableConcept ingredient.itemReference"),
  MedicationAdministration: rule("medications", MEDICATION, EFFECTIVE),
  MedicationDispense: rule("medications", MEDICATION, "whenHandedOver whenPrepared"),
  MedicationRequest: rule("medications", MEDICATION, "authoredOn dosageInstruction.timing.repeat.boundsPeriod.start"),
  MedicationStatement: rule("medications", MEDICATION, "effectiveDateTime effectivePeriod.start dateAsserted effectivePeriod.end"),
  NutritionOrder: rule("care", "oralDiet.type", "dateTime"),
  Observation: rule("results", "code", `${EFFECTIVE} issued`),
  Organization: rule("directory", "name"),
  Patient: rule("directory", "name"),
  Practitioner: rule("directory", "name"),
  PractitionerRole: rule("directory", "practitioner code"),
  Procedure: rule("procedures", "code", "performedDateTime performedPeriod.start"),
  QuestionnaireResponse: rule("documents", "", "authored"),
  RelatedPerson: rule("directory", "name relationship"),
  ServiceRequest: rule("care", "code", `${OCCURRENCE} authoredOn`),
  Specimen: rule("other", "type", "collection.collectedDateTime receivedTime"),
};
const READINGS = rule("vitals", "entry.resource.title entry.resource.code",
  "entry.resource.effectiveDateTime entry.resource.effectivePeriod.start entry.resource.date timestamp");
const OTHER = rule("other", ANY_TITLE, ANY_DATE);

/** LOINC codes of vital signs, for sources that send no category. */
const VITAL_SIGNS = ["29463-7", "3141-9", "8302-2", "39156-5", "85354-9", "55284-4", "8480-6", "8462-4", "8867-4", "9279-1", "8310-5", "2708-6", "59408-5"];

export const ruleOf = (resource: Json): TypeRule => (isReadings(resource) ? READINGS : lookup(RULES, typeOf(resource)) ?? OTHER);

export function categoryOf(resource: Json): Category {
  const type = typeOf(resource);
  if (type === "Observation" && (codes(resource.category).includes("vital-signs") || codes(resource.code).some((code) => VITAL_SIGNS.includes(code)))) return "vitals";
  if (type === "DiagnosticReport" && !list(resource.result).length && select(resource, "presentedForm").length) return "documents";
  return ruleOf(resource).category;
}
