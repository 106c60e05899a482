// Which parts of a record a clinician can correct in the portal, and the JSON Patch (RFC 6902) for each correction.

import type { SourceRecord } from "../records/source.ts";

type Resource = SourceRecord["resource"];

export interface PatchOperation { op: "add" | "remove"; path: string; value?: unknown }

export interface EditableValue {
  /** The JSON Pointer to the element. */
  path: string;
  /** The end of the key of the field's label. */
  label: string;
  /** Tells fields with the same label apart, such as the two values of a blood pressure. */
  detail: string;
  kind: "text" | "number" | "date" | "concept" | "choice";
  value: string;
  choices?: string[];
}

const TERMINOLOGY = "http://terminology.hl7.org/CodeSystem/";
const STATUS_SYSTEMS: Record<string, string> = { AllergyIntolerance: `${TERMINOLOGY}allergyintolerance`, Condition: `${TERMINOLOGY}condition` };
const VERIFICATION_SUFFIXES: Record<string, string> = { AllergyIntolerance: "verification", Condition: "ver-status" };
/** Other types lack the status `entered-in-error`, or have a workflow of their own, as a prescription does. */
const TYPES_WITH_ERROR_STATUS = new Set(["CarePlan", "Device", "DiagnosticReport", "DocumentReference", "Encounter", "FamilyMemberHistory", "Flag",
  "ImagingStudy", "Immunization", "MedicationAdministration", "MedicationDispense", "MedicationRequest", "MedicationStatement", "Observation", "Procedure", "ServiceRequest"]);
/** A changed order needs a new signature and new checks, so it can only be withdrawn. */
export const ORDER_TYPES = new Set(["MedicationDispense", "MedicationRequest", "ServiceRequest"]);

const EDITABLE: [RegExp, EditableValue["kind"], string][] = [
  [/^\/(code|vaccineCode|medicationCodeableConcept)$/, "concept", "name"],
  [/^\/valueCodeableConcept$/, "concept", "value"],
  [/^(\/component\/\d+)?\/valueQuantity\/value$/, "number", "value"],
  [/^\/(valueString|conclusion)$/, "text", "value"],
  [/^\/(description|note\/\d+\/text)$/, "text", "note"],
  [/^\/(effective|occurrence|onset|performed)DateTime$/, "date", "date"],
  [/^\/birthDate$/, "date", "born"],
  [/^\/name\/\d+\/given\/\d+$/, "text", "given"],
  [/^\/name\/\d+\/family$/, "text", "family"],
  [/^\/telecom\/\d+\/value$/, "text", "contact"],
  [/^\/address\/\d+\/(line\/\d+|postalCode|city)$/, "text", "address"],
];

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null;
const valueAt = (resource: Resource, path: string): unknown => path.split("/").slice(1).reduce<unknown>((parent, name) => (isObject(parent) ? parent[name] : undefined), resource);

function conceptText(concept: unknown): string {
  const { text, coding } = (concept ?? {}) as { text?: string; coding?: { display?: string; code?: string }[] };
  return text ?? coding?.[0]?.display ?? coding?.[0]?.code ?? "";
}

function* pathsIn(element: unknown, path = ""): Generator<string> {
  yield path;
  if (isObject(element) && path !== "/contained") for (const [name, child] of Object.entries(element)) yield* pathsIn(child, `${path}/${name}`);
}

function describeValue(resource: Resource, path: string, kind: EditableValue["kind"], label: string): EditableValue {
  const element = valueAt(resource, path);
  const component = /^\/component\/\d+/.exec(path)?.[0];
  const quantity = kind === "number" ? (valueAt(resource, path.replace(/\/value$/, "")) as { comparator?: string; unit?: string; code?: string }) : {};
  const detail = [component && conceptText(valueAt(resource, `${component}/code`)), quantity.comparator, quantity.unit ?? quantity.code].filter(Boolean).join(", ");
  // A date field cannot show a year or a month alone.
  if (kind === "date") return { path, label, detail, kind: String(element).length < 10 ? "text" : kind, value: String(element).slice(0, 10) };
  return { path, label, detail, kind, value: kind === "concept" ? conceptText(element) : String(element) };
}

/** Returns the values that the form offers for a resource. */
export function editableValues(resource: Resource): EditableValue[] {
  if (ORDER_TYPES.has(resource.resourceType)) return [];
  const values = [...pathsIn(resource)].flatMap((path) =>
    EDITABLE.filter(([pattern]) => pattern.test(path)).map(([, kind, label]) => describeValue(resource, path, kind, label)));
  // A name without parts has only its text. Otherwise the text is derived, and a correction removes it.
  for (const [index, name] of (resource.resourceType === "Patient" ? ((resource.name ?? []) as Record<string, unknown>[]) : []).entries()) {
    if (name.text && !name.family && !name.given) values.push(describeValue(resource, `/name/${index}/text`, "text", "name"));
  }
  const choice = (path: string, label: string, value: unknown, choices: string[]): void =>
    void values.push({ path, label, detail: "", kind: "choice", value: choices.includes(String(value)) ? String(value) : "", choices });
  if (resource.resourceType === "Patient") choice("/gender", "sex", resource.gender, ["female", "male", "other", "unknown"]);
  if (resource.resourceType in STATUS_SYSTEMS) choice("/clinicalStatus", "status", valueAt(resource, "/clinicalStatus/coding/0/code"), ["active", "inactive", "resolved"]);
  return values;
}

const removals = (resource: Resource, paths: string[]): PatchOperation[] =>
  [...new Set(paths)].filter((path) => valueAt(resource, path) !== undefined).map((path) => ({ op: "remove", path }));

function newElement(resource: Resource, { path, kind }: EditableValue, text: string): unknown {
  if (path === "/clinicalStatus") return { coding: [{ system: `${STATUS_SYSTEMS[resource.resourceType]}-clinical`, code: text }] };
  // The form shows only the day, so the time of day stays as it was recorded.
  if (kind === "date") return text + String(valueAt(resource, path)).slice(10);
  // The old code must not stay beside the new name, because checks would still use it.
  return kind === "concept" ? { text } : kind === "number" ? Number(text) : text;
}

/** Returns the elements that were derived from a value, and that would contradict its correction. */
function derivedPaths({ path }: EditableValue): string[] {
  const measurement = /^(.*)\/value(Quantity|String|CodeableConcept)/.exec(path)?.[1];
  const nameOrAddress = /^\/(name|address)\/\d+(?=\/(?!text))/.exec(path)?.[0];
  return ["/text", ...(path === "/birthDate" ? ["/_birthDate"] : []), ...(measurement === undefined ? [] : ["/interpretation", `${measurement}/interpretation`]), ...(nameOrAddress ? [`${nameOrAddress}/text`] : [])];
}

/** Returns the patch for the values that the clinician has changed. */
export function correctionPatch(resource: Resource, changes: [EditableValue, string][]): PatchOperation[] {
  const isFinalResult = ["Observation", "DiagnosticReport"].includes(resource.resourceType) && ["final", "amended"].includes(String(resource.status));
  return [
    // `add` would insert into an array, so the old element is removed first.
    ...changes.flatMap(([value, text]): PatchOperation[] => [...removals(resource, [value.path]), { op: "add", path: value.path, value: newElement(resource, value, text) }]),
    ...removals(resource, changes.flatMap(([value]) => derivedPaths(value))),
    ...(isFinalResult ? [{ op: "add", path: "/status", value: "corrected" } as const] : []),
  ];
}

/** Returns the patch that marks a record as entered in error, or null if its type has no such status. */
export function withdrawalPatch(resource: Resource): PatchOperation[] | null {
  const type = resource.resourceType;
  if (TYPES_WITH_ERROR_STATUS.has(type)) return [{ op: "add", path: "/status", value: "entered-in-error" }, ...removals(resource, ["/text"])];
  if (!(type in STATUS_SYSTEMS)) return null;
  const value = { coding: [{ system: `${STATUS_SYSTEMS[type]}-${VERIFICATION_SUFFIXES[type]}`, code: "entered-in-error" }] };
  return [{ op: "add", path: "/verificationStatus", value }, ...removals(resource, ["/clinicalStatus", "/text"])];
}
