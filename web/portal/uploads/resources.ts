// Turns a draft into FHIR R4 resources, and those into the records of one bundle.

import { fromBase64, toBase64 } from "../../client/base64.js";
import type { NewRecord } from "../../client/contributions.ts";
import { tagged } from "../../client/hash.js";
import { fromHex, toHex } from "../../msgpack.js";
import type { Draft } from "./draft.ts";
import type { HealthCard, Resource } from "./health-card.ts";
import { MEASUREMENTS, unitOf } from "./measurements.ts";
import { isReport, reportResource } from "./reports.ts";
import { t } from "./texts.ts";

const LOINC = "http://loinc.org";
const DAY_MS = 86_400_000;
const TEXT = "text/plain; charset=utf-8";

const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);
const concept = (code: string, display: string) => ({ coding: [{ system: LOINC, code }], text: display });
const recordId = (draft: Draft, position: number): string => toHex(tagged("consilium/contribution-id/1", fromHex(draft.id), [position]).subarray(0, 16));
/** Writes a record's id as a version 4 UUID. */
const urn = (id: string): string => `urn:uuid:${id.replace(/^(.{8})(.{4}).(.{3}).(.{3})/, "$1-$2-4$3-8$4-")}`;

export const decimal = (typed = ""): number => (typed.trim() ? Number(typed.replace(",", ".")) : NaN);

/** Returns the time of a measurement: an instant, or only a date if the patient gave no time. */
export const measuredAt = ({ date, time }: Draft["values"]): string =>
  (time?.trim() ? new Date(`${date}T${time.trim().replace(".", ":").padStart(5, "0")}`).toISOString() : date);

/** Returns the records of a draft. `cards` are those that a draft of the kind `card` contains. */
export function recordsOf(draft: Draft, patient: string, cards: HealthCard[]): NewRecord[] {
  const { kind, values, file } = draft;
  const subject = { reference: `Patient/${patient}` };
  if (isReport(kind)) return [fhirRecord(draft, 0, reportResource(draft, subject), new Date().toISOString())];
  if (kind === "measurement") return [fhirRecord(draft, 0, observation(values, subject), measuredAt(values))];
  if (kind === "card") return cardRecords(draft, subject, cards);
  if (!file) return [fhirRecord(draft, 0, document(values.title, subject, [{ contentType: TEXT, data: toBase64(utf8(values.text.trim())) }]))];
  // The file is a record of its own, so that a chart shows the document without downloading a large file.
  const [id, payload] = [recordId(draft, 1), fromBase64(file.base64)];
  const attachment = { contentType: file.mediaType, url: urn(id), title: file.name, size: payload.length };
  const described = fhirRecord(draft, 0, document(values.title, subject, [attachment]));
  return [described, { id, payload, header: { ...described.header, resource_type: "Binary", resource_id: id, media_type: file.mediaType, full_url: urn(id) } }];
}

/** `when` is the FHIR date or time that consent conditions compare. */
function fhirRecord(draft: Draft, position: number, resource: Resource, when: unknown = resource.date): NewRecord {
  const id = recordId(draft, position);
  const startMs = typeof when === "string" && when.length >= 10 ? Date.parse(when) : NaN;
  const period = Number.isNaN(startMs) ? { period_start_ms: null, period_end_ms: null }
    : { period_start_ms: startMs, period_end_ms: startMs + (String(when).includes("T") ? 1 : DAY_MS) };
  const header = { resource_type: resource.resourceType, resource_id: id, media_type: "application/fhir+json", full_url: urn(id), ...period };
  return { id, header, payload: utf8(JSON.stringify({ ...resource, id })) };
}

const document = (title: string, subject: object, attachments: object[]): Resource => ({
  resourceType: "DocumentReference", status: "current", type: concept("51855-5", title.trim()), subject, date: new Date().toISOString(),
  category: [concept("51855-5", "Patient note")], description: title.trim(), content: attachments.map((attachment) => ({ attachment })),
});

export function observation(values: Draft["values"], subject: object, measurement = MEASUREMENTS[values.measurement]): Resource {
  const unit = unitOf(measurement, values.unit);
  const quantity = (typed: string) => ({ value: decimal(typed), unit: unit.label, system: "http://unitsofmeasure.org", code: unit.code });
  const result = values.measurement !== "pressure" ? { valueQuantity: quantity(values.value) } : { component: [
    { code: concept("8480-6", "Systolic blood pressure"), valueQuantity: quantity(values.systolic) },
    { code: concept("8462-4", "Diastolic blood pressure"), valueQuantity: quantity(values.diastolic) },
  ] };
  return {
    resourceType: "Observation", status: "final", code: concept(unit.loinc ?? measurement.loinc, measurement.display), subject,
    category: [{ coding: [{ system: "http://terminology.hl7.org/CodeSystem/observation-category", code: measurement.category ?? "vital-signs" }] }],
    effectiveDateTime: measuredAt(values), ...result,
  };
}

/** Returns a document with the signed cards, followed by their vaccinations, each with a note that it is unverified. */
function cardRecords(draft: Draft, subject: object, cards: HealthCard[]): NewRecord[] {
  const signed = JSON.stringify({ verifiableCredential: cards.map((card) => card.jws) });
  const whole = document("SMART Health Card", subject, [
    { contentType: "application/smart-health-card", title: "card.smart-health-card", data: toBase64(utf8(signed)) },
  ]);
  const doses = cards.flatMap((card) => card.resources).filter((resource) => resource.resourceType === "Immunization");
  const copy = (dose: Resource): Resource => ({ ...dose, patient: subject, primarySource: false, note: [dose.note ?? [], { text: t("uploads.card.source") }].flat() });
  return [fhirRecord(draft, 0, whole), ...doses.map((dose, index) => fhirRecord(draft, index + 1, copy(dose), dose.occurrenceDateTime))];
}
