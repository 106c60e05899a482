// Describes one resource: its title, value, warnings, facts, results and attachments.

import { attachmentsOf } from "./attachments.ts";
import { bundled, isReadings } from "./bundles.ts";
import { DAY_MS } from "./calendar.ts";
import { courseDays } from "./courses.ts";
import { conceptText, qualified, quantityText, recordedName } from "./datatypes.ts";
import { provisionsText } from "./directives.ts";
import { dosageSteps } from "./dosage.ts";
import { choiceKey, codes, distinct, fold, join, list, object, objects, select, text, type Json } from "./elements.ts";
import { FactWriter, findExtensions, PARTLY_CONVERTED, unconvertedText } from "./facts.ts";
import { geneticFinding, geneticSources, isGenetic } from "./genetics.ts";
import { capitalize } from "./language.ts";
import { withoutMarkup } from "./markup.ts";
import { reactionsOf, reactionsText, SEVERE } from "./reactions.ts";
import { isContained, typeOf, type Located } from "./references.ts";
import { categoryOf, ruleOf } from "./resource-types.ts";
import { bloodPressure, measure, type Measurement } from "./results.ts";
import { sortWarnings, standingOf, STATUS_ELEMENTS, type Standing } from "./status.ts";
import { ELEMENTS } from "./texts/labels.ts";
import { referenceTitle, titleOf, type Context, type Title } from "./titles.ts";
import { recordedFlag } from "./flags.ts";
import type { ChartRecord, ClinicalDate, Entry, Fact, Interpretation, ResultRow, Warning } from "./types.ts";

/** The extension with a scan's recognised text. The search uses it, but it is never shown, because it can be wrong. */
const RECOGNISED_TEXT = "urn:consilium:recognised-text";

/** An entry with the intermediate results that lists and series need. */
export interface Described<R extends ChartRecord = ChartRecord> {
  entry: Entry<R>;
  resource: Json;
  title: Title;
  standing: Standing;
  /** The value of an observation, followed by its components. */
  measurements: Measurement[];
  /** A result's specimen types and body site, in lower case. */
  materials: string[];
}

/** Elements that every entry shows elsewhere, or that only identify the resource or its patient. */
const COMMON = ["resourceType", "meta", "language", "text", "contained", "implicitRules", "identifier", "subject", "patient", "beneficiary", "encounter",
  "doNotPerform", "dosage", "dosageInstruction", "presentedForm", "photo", "sourceAttachment"];
const SHOWN_ELSEWHERE: Record<string, string[]> = {
  Observation: ["component", "hasMember", "referenceRange", "interpretation", "dataAbsentReason"],
  DiagnosticReport: ["result"],
  DocumentReference: ["content"],
  Media: ["content"],
  Binary: ["data", "_data", "contentType"],
};
/** Without a name, a record of these types cannot be acted on. */
const NEEDS_NAME = /^(Medication\w*|AllergyIntolerance|Condition|Immunization|Observation|Flag|DeviceUseStatement)$/;

/** These types have no element for a date. */
const DATED_BY_RECORDING = ["Binary", "Patient"];

/** The conditions of a specimen (HL7 table 0493) that cast no doubt on its results. */
const ORDINARY_CONDITIONS = ["CFU", "COOL", "FROZ", "LIVE", "ROOM"];

/** How much later a course can have begun than the first instant of its date. */
const UNCERTAINTY_DAYS = { year: 366, month: 31, day: 1, time: 1 };

export const memberReferences = (resource: Json): unknown[] =>
  list(typeOf(resource) === "DiagnosticReport" ? resource.result : typeOf(resource) === "Observation" ? [...list(resource.hasMember), ...geneticSources(resource)] : []);

function familyConditions(context: Context, writer: FactWriter, resource: Json): string {
  return join(objects(resource.condition).map((condition) => {
    const onset = writer.member(condition, choiceKey(condition, "onset"), "condition.");
    const label = (name: string) => context.language.word(ELEMENTS, name);
    return qualified(conceptText(context, condition.code), onset && `${label("onset")}: ${onset}`, conceptText(context, condition.outcome),
      condition.contributedToDeath === true ? label("contributedToDeath") : "");
  }));
}

function billedAmounts(context: Context, resource: Json): string {
  const totals = objects(resource.total ?? resource.totalGross ?? resource.totalNet);
  const paid = quantityText(context, object(resource.payment).amount);
  return join([
    ...totals.map((total) => quantityText(context, total) || qualified(quantityText(context, total.amount), conceptText(context, total.category))),
    paid && context.language.phrase("paid", { amount: paid }),
  ]);
}

const countText = ({ language }: Context, count: number): string => (count ? language.phrase(count === 1 ? "result" : "results", { count: String(count) }) : "");

/** Returns what belongs next to the title of a resource other than an observation. */
function headline(context: Context, writer: FactWriter, resource: Json): string {
  const type = typeOf(resource);
  if (type === "AllergyIntolerance") return reactionsText(context, [resource]);
  if (type === "FamilyMemberHistory") return familyConditions(context, writer, resource);
  if (type === "Consent") return provisionsText(context, resource);
  if (type === "Condition") return join([writer.member(resource, "severity"), writer.member(resource, "bodySite")]);
  if (type === "DiagnosticReport" && isGenetic(resource)) return text(resource.conclusion) || countText(context, list(resource.result).length);
  if (isReadings(resource)) return countText(context, bundled(resource, "Observation").length);
  if (ruleOf(resource).category === "billing") return billedAmounts(context, resource);
  return writer.dosage(dosageSteps(resource));
}

function flagWarnings(interpretation: Interpretation | null, subject = ""): Warning[] {
  if (interpretation?.level !== "critical" && interpretation?.level !== "abnormal") return [];
  const message = subject ? join([subject, interpretation.text], ": ") : capitalize(interpretation.text);
  return [{ code: "result", severity: interpretation.level === "critical" ? "critical" : "warning", text: message }];
}

function riskWarnings(context: Context, resource: Json): Warning[] {
  if (typeOf(resource) !== "AllergyIntolerance") return [];
  const key = resource.criticality === "high" ? "warning.highRisk" : reactionsOf(context, [resource])[0]?.rank >= SEVERE ? "warning.severeReaction" : null;
  return key ? [{ code: "high-risk", severity: "critical", text: context.language.phrase(key) }] : [];
}

/** Returns the conditions of a result's specimens that may affect it, such as haemolysis. */
function specimenConditions(context: Context, { record, resource }: Located): string {
  return join(distinct(list(resource.specimen).map((reference) => {
    const specimen = context.references.resolve(record, reference)?.resource ?? {};
    const conditions = list(specimen.condition).filter((condition) => !codes(condition).some((code) => ORDINARY_CONDITIONS.includes(code)));
    return join(conditions.map((condition) => conceptText(context, condition))) || (specimen.status === "unsatisfactory" ? context.language.code("unsatisfactory") : "");
  })));
}

/** Returns whether a course would be over if the patient began it on the date of its record. */
function mayHaveEnded({ calendar }: Context, resource: Json, standing: Standing, start: ClinicalDate): boolean {
  const isDated = standing.warnings.some(({ code }) => code === "ended" || code === "not-started");
  if (isDated || standing.negated || !standing.codes.some((code) => ["active", "unknown", "dispensed"].includes(code))) return false;
  const days = courseDays(resource);
  return days !== null && calendar.nowMs > start.ms + (days + UNCERTAINTY_DAYS[start.precision]) * DAY_MS;
}

/** Returns the rows of a panel's members, with nested panels flattened. A member that occurs twice has one row. */
function memberRows(context: Context, panel: Located): { rows: ResultRow[]; isMissing: boolean } {
  const rows: ResultRow[] = [];
  const seen = new Set([panel.resource]);
  const membersOf = (parent: Located) => memberReferences(parent.resource).map((reference) => ({ parent, reference })).reverse();
  let pending = membersOf(panel);
  let isMissing = false;
  for (let next = pending.pop(); next; next = pending.pop()) {
    const member = context.references.resolve(next.parent.record, next.reference);
    if (!member) {
      isMissing = true;
      const [title, value] = [text(object(next.reference).display) || context.language.kind("Observation"), context.language.phrase("unavailable")];
      rows.push({ recordId: panel.record.recordId, title, value, readable: value, referenceRange: "", interpretation: null, voided: false, warnings: [] });
    } else if (!seen.has(member.resource)) {
      seen.add(member.resource);
      const { recordId, title, value, readable, referenceRange, interpretation, voided, warnings, results } = describe(context, member, false).entry;
      const others = warnings.filter(({ code }) => code !== "result");
      const isHeading = !value && !interpretation && !others.length && (results.length > 0 || memberReferences(member.resource).length > 0);
      if (!isHeading) rows.push({ recordId, title, value, readable, referenceRange, interpretation, voided, warnings: others });
      // The value of a genetic result already states what its components say.
      for (const row of results) if (!isGenetic(member.resource) || row.interpretation) rows.push(row);
      pending = pending.concat(membersOf(member));
    }
  }
  return { rows, isMissing };
}

/** Returns a row for each observation of a Bundle of readings, with its time. A series of samples is only counted. */
function readingRows(context: Context, { record, resource }: Located): ResultRow[] {
  return (isReadings(resource) ? bundled(resource, "Observation") : []).map((reading) => {
    const { title, date, value, readable, referenceRange, interpretation, voided, warnings, results } = describe(context, { record, resource: reading }, false).entry;
    const count = text(object(reading.valueSampledData).data).match(/\S+/g)?.length;
    const summary = count ? context.language.phrase("sampled", { count: String(count) }) : value ? "" : join(results.map((row) => `${row.title} ${row.value}`));
    return {
      recordId: record.recordId, title: qualified(title, date?.time ?? ""), value: summary || value, readable: summary || readable, referenceRange, interpretation, voided,
      warnings: warnings.filter(({ code }) => ["status", "entered-in-error", "modifier"].includes(code)),
    };
  });
}

/** Returns the facts and warnings of the Medication to which an order refers, since its strength and form belong to the dose. */
function referencedMedication(context: Context, { record, resource }: Located): { facts: Fact[]; warnings: Warning[] } {
  const target = context.references.resolve(record, resource.medicationReference);
  if (!target || typeOf(target.resource) !== "Medication") return { facts: [], warnings: [] };
  const { entry } = describe(context, { record: target.record, resource: { ...target.resource, medicationReference: null } }, false);
  const warnings = entry.warnings.map((warning): Warning => (["status", "entered-in-error"].includes(warning.code)
    ? { ...warning, code: "status", text: context.language.phrase("warning.medication", { status: warning.text }) } : warning));
  return { facts: entry.facts.filter(({ key }) => ["form", "ingredient"].includes(key)), warnings };
}

function factsOf(context: Context, writer: FactWriter, located: Located, title: Title): Fact[] {
  const { language } = context;
  const { record, resource } = located;
  const type = typeOf(resource);
  const skipped = new Set([...COMMON, ...STATUS_ELEMENTS, title.element, ...(Object.hasOwn(SHOWN_ELSEWHERE, type) ? SHOWN_ELSEWHERE[type] : [])]);
  if (type === "Observation") skipped.add(choiceKey(resource, "value"));
  if (isReadings(resource)) skipped.add("entry").add("type");
  if (object(resource.context).reference) skipped.add("context");
  const facts = writer.facts(resource, skipped);
  const original = title.element === "code" ? recordedName(resource.code) : "";
  if (original && original !== title.text) facts.push({ key: "code", label: language.phrase("recordedName"), text: original });
  if (record.prescription?.note && !isContained(located)) facts.unshift({ key: "prescription", label: language.kind("MedicationRequest"), text: record.prescription.note });
  return facts;
}

/** Describes a resource. If `withMembers` is false, the results leave out the members of a panel. */
export function describe<R extends ChartRecord>(context: Context, original: Located<R>, withMembers = true): Described<R> {
  const { language, calendar, references } = context;
  const located = withoutMarkup(original, language.phrase("formatted"));
  const { record, resource } = located;
  const type = typeOf(resource);
  const writer = new FactWriter(context, located);
  const [title, standing] = [titleOf(context, located), standingOf(context, located)];
  const measurements = type === "Observation" ? [resource, ...objects(resource.component)]
    .map((holder, index) => measure(context, writer, holder, record.resultFlags?.[index])) : [];
  const [own, components] = [measurements.at(0), measurements.slice(1)];
  const value = own ? own.value || bloodPressure(context, components) || geneticFinding(resource, components) : headline(context, writer, resource);
  const readable = own?.readable || bloodPressure(context, components, "roundedQuantity") || value;
  const members = withMembers ? memberRows(context, located) : { rows: [], isMissing: false };
  const results = components.map((component): ResultRow => ({
    recordId: record.recordId, title: component.title, value: component.value, readable: component.readable, referenceRange: component.referenceRange,
    interpretation: component.interpretation, voided: standing.voided, warnings: [],
  })).concat(members.rows, readingRows(context, located));
  const medication = referencedMedication(context, located);
  const exactValue = readable === value ? [] : [{ key: "value", label: language.phrase("exactValue"), text: value }];
  const facts = [...exactValue, ...medication.facts, ...factsOf(context, writer, located, title)];
  const attachments = attachmentsOf(context, original, Boolean(title.text));
  const [{ modifiers: urls, hasOthers }, unconverted] = [findExtensions(resource), unconvertedText(resource)];
  const modifiers = urls.filter((url) => !unconverted || url !== PARTLY_CONVERTED);
  const conditions = specimenConditions(context, located);
  if (hasOthers) writer.omitted.add("extension");
  const isUnnamed = !title.text && NEEDS_NAME.test(type);

  const recorded = calendar.instant(record.recordedMs);
  const date = DATED_BY_RECORDING.includes(type) ? recorded : ruleOf(resource).date.flatMap((path) => select(resource, path)).map((iso) => calendar.date(iso)).find(Boolean) ?? null;
  const notice = (applies: unknown, code: Warning["code"], ...phrase: Parameters<typeof language.phrase>): Warning[] =>
    (applies ? [{ code, severity: "warning", text: language.phrase(...phrase) }] : []);
  const focus = type === "Observation" ? join(list(resource.focus).map((target) => referenceTitle(context, located, target).text || language.phrase("unavailable"))) : "";
  const warnings = sortWarnings([
    ...standing.warnings,
    ...notice(!record.confirmed, "unconfirmed", "warning.unconfirmed"),
    ...(record.isPatientSupplied ? [{ code: "patient-supplied", severity: "info", text: language.phrase("warning.patientSupplied") } as const] : []),
    ...notice(unconverted, "modifier", "warning.partlyConverted", { source: unconverted }),
    ...notice(conditions, "specimen", "warning.specimen", { conditions }),
    ...notice(modifiers.length, "modifier", "warning.modifier", { names: modifiers.join(", ") }),
    ...notice(writer.incomplete || isUnnamed, "incomplete", "warning.incomplete"),
    ...notice(members.isMissing, "incomplete", "warning.missingResults"),
    ...notice(focus, "status", "warning.focus", { focus }),
    ...notice(mayHaveEnded(context, resource, standing, date ?? recorded), "ended", "warning.courseOver"),
    ...medication.warnings,
    ...(standing.voided || standing.negated ? [] : [
      ...riskWarnings(context, resource),
      ...flagWarnings(own?.interpretation ?? null),
      ...list(resource.conclusionCode).map((concept) => recordedFlag(context, concept)).filter(({ level }) => level === "critical").flatMap((flag) => flagWarnings(flag)),
      ...results.flatMap((row) => (row.voided ? [] : flagWarnings(row.interpretation, join([row.title, row.readable], " ")))),
    ]),
  ]);

  const typeLabel = language.kind(type);
  const name = title.text || (isUnnamed ? language.phrase("unnamed", { type: typeLabel }) : typeLabel);
  const encounter = references.resolve(record, resource.encounter ?? select(resource, "context.encounter")[0] ?? resource.context);
  const omitted = [...writer.omitted];
  let searchText: string | undefined;
  const searchable = () => [name, typeLabel, value, readable, date?.day ?? "", ...codes(title.concepts), ...select(title.concepts[0], "coding.display").map(text),
    ...[...warnings, ...facts].map((part) => part.text), ...results.map((row) => `${row.title} ${row.value}`), ...attachments.map((file) => file.title),
    ...select(select(resource, "extension").filter((extension) => select(extension, "url")[0] === RECOGNISED_TEXT), "extension.valueString").map(text)];
  const entry: Entry<R> = {
    record: original.record, recordId: record.recordId, source: record.source, confirmed: record.confirmed,
    type, typeLabel, category: categoryOf(resource), title: name, value, readable,
    referenceRange: own?.referenceRange ?? "", interpretation: own?.interpretation ?? null,
    date, recorded, sortMs: (date ?? recorded).ms,
    status: standing.status, voided: standing.voided, negated: standing.negated,
    warnings, facts, results, attachments,
    encounterId: encounter && !isContained(encounter) ? encounter.record.recordId : "",
    nested: false,
    omitted, omittedText: omitted.length ? language.phrase("omitted", { elements: omitted.join(", ") }) : "",
    incomplete: warnings.some(({ code }) => code === "incomplete" || code === "modifier"),
    get searchText() { return (searchText ??= fold(distinct(searchable()).join(" "))); },
  };
  const specimens = list(resource.specimen).map((reference) => context.references.resolve(record, reference)?.resource ?? {});
  const concepts = type === "Observation" ? [resource.bodySite, ...specimens.map((specimen) => specimen.type)] : [];
  const materials = concepts.filter(Boolean).map((concept) => conceptText(context, concept).toLowerCase());
  return { entry, resource: original.resource, title, standing, measurements, materials };
}
