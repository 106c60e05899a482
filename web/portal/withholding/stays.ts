// Decides which records belong to a hospital stay, and which of them can stay shared, like client/operations/withholding/stays.py.

import type { ChartLinks } from "../../client/record-links.ts";
import { buildChart } from "../../clinical/index.ts";
import { type Name, headerOf, nameFor, namesOf, relatedNames } from "./conditions.ts";

const MEDICINE_TYPES = ["MedicationDispense", "MedicationRequest", "MedicationStatement"];
const KEPT_TYPES = ["AllergyIntolerance", ...MEDICINE_TYPES];
export const STAY_TYPES = ["CarePlan", "CareTeam", "ChargeItem", "Claim", "ClinicalImpression", "Communication", "Composition", "Condition", "DetectedIssue",
  "DeviceRequest", "DeviceUseStatement", "DiagnosticReport", "DocumentReference", "Encounter", "ExplanationOfBenefit", "FamilyMemberHistory", "Flag", "Goal",
  "ImagingStudy", "Immunization", "List", "Media", "MedicationAdministration", "NutritionOrder", "Observation", "Procedure", "QuestionnaireResponse",
  "RiskAssessment", "ServiceRequest", "Specimen", "Task"];
/** The types whose content the rules need. For all others, the header is enough. */
export const READ_TYPES = ["Encounter", "Medication", ...MEDICINE_TYPES];
const OPEN_STATUSES = ["arrived", "in-progress", "onleave", "triaged"];
const DAY_MS = 86_400_000;

export interface Resource {
  status?: string;
  identifier?: { system?: string; value?: string }[];
  diagnosis?: { condition?: { reference?: string } }[];
}

/** What identifies a stay in any of the patient's accounts. The period is half-open, and empty if unknown. */
export interface Stay {
  encounter: string;
  hospital: string;
  numbers: string[];
  startMs: number;
  endMs: number;
}

export const typeOf = (chart: ChartLinks, recordId: string): string => chart.links.get(recordId)?.header.resource_type ?? "";
const listOf = <T>(values: T[] | undefined): T[] => (Array.isArray(values) ? values.filter(Boolean) : []);
const numbersOf = (encounter: Resource): string[] =>
  listOf(encounter.identifier).filter(({ system, value }) => system && value).map(({ system, value }) => `${system}|${value}`);

function periodOf(chart: ChartLinks, recordId: string): (number | null)[] {
  const { period_start_ms: startMs = null, period_end_ms: endMs = null } = headerOf(chart, recordId);
  return [startMs, endMs].map((timeMs) => (timeMs === null ? null : Number(timeMs)));
}

/** Describes the stay of an Encounter. If it has ended without a time, it lasts one day. */
export function stayOf(chart: ChartLinks, encounterId: string, encounter: Resource): Stay {
  const [startMs, endMs] = periodOf(chart, encounterId);
  const stay = { encounter: encounterId, hospital: chart.line(encounterId).author, numbers: numbersOf(encounter) };
  if (startMs === null) return { ...stay, startMs: 0, endMs: 0 };
  return { ...stay, startMs, endMs: endMs ?? (OPEN_STATUSES.includes(encounter.status ?? "") ? Infinity : startMs + DAY_MS) };
}

/** Returns whether the stay's hospital dates a record within the stay, or on the day of the admission. */
function isDuring(stay: Stay, chart: ChartLinks, recordId: string): boolean {
  const [startMs, endMs] = periodOf(chart, recordId);
  if (chart.line(recordId).author !== stay.hospital || startMs === null || startMs >= stay.endMs) return false;
  return startMs >= stay.startMs || (endMs !== null && stay.startMs < endMs && endMs <= startMs + DAY_MS);
}

/** Returns the names by which records can refer to these Encounters. */
export function namesOfEncounters(chart: ChartLinks, resources: Map<string, Resource>, recordIds: Iterable<string>): Name[] {
  return [...chart.versions(recordIds)].filter((id) => chart.links.has(id)).flatMap((id) => {
    const byNumber = listOf(resources.get(id)?.identifier).filter(({ value }) => value).map(({ system = "", value }) => `Encounter?identifier=${system}|${value}`);
    return [...namesOf(chart, id), ...[`Encounter/${id}`, ...byNumber].map((name) => nameFor(chart, id, name))];
  });
}

/** Returns a stay's records in one account, without their parts. `resources` has those of the `READ_TYPES`. */
export function recordsOfStay(stay: Stay, chart: ChartLinks, resources: Map<string, Resource>): string[] {
  const readIds = [...chart.links.keys()];
  const encounterIds = [...resources.keys()].filter((id) => typeOf(chart, id) === "Encounter");
  const memberIds = new Set(encounterIds.filter((id) =>
    id === stay.encounter || numbersOf(resources.get(id)!).some((number) => stay.numbers.includes(number)) || isDuring(stay, chart, id)));
  const namingAny = (ids: Iterable<string>): string[] => {
    const names = new Set(namesOfEncounters(chart, resources, ids));
    return readIds.filter((id) => relatedNames(chart, id).some((name) => names.has(name)));
  };
  // A ward's Encounter can be part of the stay's, and a theatre's part of the ward's.
  for (let count = -1; count < memberIds.size; ) {
    count = memberIds.size;
    for (const id of namingAny(memberIds)) if (encounterIds.includes(id)) memberIds.add(id);
  }
  const elsewhereIds = new Set(namingAny(encounterIds.filter((id) => !memberIds.has(id))));
  const diagnosisIds = [...memberIds].flatMap((id) => listOf(resources.get(id)!.diagnosis).flatMap(({ condition }) => chart.targets(id, String(condition?.reference))));
  const convertedIds = [...chart.links].map(([id, { converted }]) => converted.flatMap((name) => chart.targets(id, name)))
    .filter((ids) => ids.some((id) => memberIds.has(id)) && ids.every((id) => memberIds.has(id) || !encounterIds.includes(id))).flat();
  const undatedIds = [...diagnosisIds, ...convertedIds].filter((id) => chart.links.has(id) && periodOf(chart, id)[0] === null);
  const unclaimedIds = [...readIds.filter((id) => isDuring(stay, chart, id)), ...undatedIds].filter((id) => !elsewhereIds.has(id));
  return [...new Set([...memberIds, ...namingAny(memberIds), ...unclaimedIds])]
    .filter((id) => [...STAY_TYPES, ...KEPT_TYPES].includes(typeOf(chart, id)) && !chart.line(id).later);
}

/** Returns a stay's allergies, and its records about medicines that are current, forbidden or known from elsewhere. */
export function keptForSafety(memberIds: string[], chart: ChartLinks, resources: Map<string, Resource>): string[] {
  const records = [...resources].map(([recordId, resource]) => {
    const { author, recordedMs } = chart.line(recordId);
    return { resource, recordId, source: author, recordedMs, confirmed: true, fullUrl: headerOf(chart, recordId).full_url };
  });
  const { current, negated, past } = buildChart(records, { locale: "en", audience: "patient" }).medications;
  const knownElsewhere = past.filter(({ entries }) => entries.some(({ recordId }) => !memberIds.includes(recordId)));
  const medicineIds = new Set([...current, ...negated, ...knownElsewhere].flatMap(({ entries }) => entries.map(({ recordId }) => recordId)));
  return memberIds.filter((id) => KEPT_TYPES.includes(typeOf(chart, id)) && (medicineIds.has(id) || typeOf(chart, id) === "AllergyIntolerance"));
}
