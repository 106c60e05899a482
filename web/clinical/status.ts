// Reads the modifier elements of a resource: its statuses, its intent, negations and its period of validity.

import { recordedName, type Formats } from "./datatypes.ts";
import { isDirective } from "./directives.ts";
import { dosageSteps } from "./dosage.ts";
import { codes, list, lookup, object, select, text, type Json } from "./elements.ts";
import { capitalize } from "./language.ts";
import { typeOf, type Located } from "./references.ts";
import { CODES } from "./texts/codes.ts";
import { ELEMENTS } from "./texts/labels.ts";
import type { ClinicalDate, Severity, Status, Warning } from "./types.ts";

export interface Standing {
  status: Status | null;
  /** The codes of all status elements, and the intent. */
  codes: string[];
  voided: boolean;
  negated: boolean;
  /** True if its period lies in the past. */
  ended: boolean;
  warnings: Warning[];
}

export const STATUS_ELEMENTS = ["status", "lifecycleStatus", "clinicalStatus", "verificationStatus", "docStatus", "participantStatus", "actuality"];
const USUAL = ["active", "final", "completed", "complete", "finished", "current", "available", "confirmed", "booked", "fulfilled", "actual", "open"];
/** For these types, "completed" means that something is over, which readers do not assume. */
const ONGOING = /Request$|Statement$|^(CarePlan|Goal|NutritionOrder)$/;
const NEGATIONS = ["refuted", "not-done", "not-taken", "potential"];
const INFORMATIVE = ["completed", "amended", "corrected", "appended", "resolved", "remission", "inactive", "dispensed", "planned", "in-progress", "accepted"];
const SEVERITIES: Severity[] = ["critical", "warning", "info"];

/** Removes repeated warnings, and puts the most severe first. */
export function sortWarnings(warnings: Warning[]): Warning[] {
  const unique = new Map(warnings.map((warning) => [warning.text, warning]));
  return [...unique.values()].sort((a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity));
}

/** Returns the code of a status element. Of several codings, one that FHIR defines wins. */
function statusCode(value: unknown): string {
  const all = [...codes(value), recordedName(value)];
  return all.map((code) => code.toLowerCase()).find((code) => lookup(CODES, code)) ?? (recordedName(value) || all[0]);
}

function statusWarning({ code, text: name }: Status): Warning {
  if (code === "entered-in-error") return { code, severity: "warning", text: name };
  if (NEGATIONS.includes(code)) return { code: "negated", severity: "warning", text: name };
  return { code: "status", severity: INFORMATIVE.includes(code) ? "info" : "warning", text: name };
}

/** Returns the start and end of the time in which a medication, flag, device or plan applies. */
function validity({ calendar }: Formats, resource: Json): { start?: ClinicalDate | null; end?: ClinicalDate | null } {
  const type = typeOf(resource);
  const [own] = type === "Consent" ? select(resource, "provision.period")
    : type === "ServiceRequest" ? list(isDirective(resource) ? resource.occurrencePeriod : null)
    : /^(MedicationStatement|Flag|DeviceUseStatement|CarePlan|Coverage)$/.test(type) ? list(resource.effectivePeriod ?? resource.timingPeriod ?? resource.period) : [];
  const steps = dosageSteps(resource).map((step) => select(step, "timing.repeat.boundsPeriod")[0]);
  // A dosage has a limit only if each of its steps has one.
  const limits = (name: string) => {
    const dates = (object(own)[name] ? [own] : steps).map((period) => calendar.date(object(period)[name]));
    return dates.includes(null) ? [] : dates.filter((date) => date !== null).sort((a, b) => a.ms - b.ms);
  };
  return { start: limits("start")[0], end: limits("end").at(-1) };
}

export function standingOf(formats: Formats, { record, resource }: Located): Standing {
  const { language, calendar } = formats;
  const type = typeOf(resource);
  const recorded = STATUS_ELEMENTS.map((name) => statusCode(resource[name])).filter(Boolean);
  const state = resource === record.resource ? record.prescription?.state : undefined;
  const all = state ? [state, ...recorded.filter((code) => code === "entered-in-error")] : recorded;
  if (resource.active === false) all.push("inactive");
  const statuses = all.map((code): Status => ({
    code,
    text: code === "unknown" ? `${language.word(ELEMENTS, "status")} ${language.code(code)}` : capitalize(language.code(code)),
    usual: USUAL.includes(code) && !(code === "completed" && ONGOING.test(type)),
  }));
  const warnings = statuses.filter(({ usual }) => !usual).map(statusWarning);
  const warn = (code: Warning["code"], severity: Severity, message: string) => warnings.push({ code, severity, text: message });

  const intent = text(resource.intent) || (/^(Claim|ClaimResponse|ExplanationOfBenefit)$/.test(type) ? text(resource.use) : "");
  if (/^(proposal|option|pre\w+)$/.test(intent) || (intent === "plan" && type !== "CarePlan")) warn("status", "info", capitalize(language.code(intent)));
  const isProhibition = Boolean(resource.doNotPerform) && resource.doNotPerform !== "false";
  if (isProhibition) warn("negated", "critical", language.phrase(type === "MedicationRequest" ? "warning.doNotGive" : "warning.doNotPerform"));
  if (resource.isSubpotent === true) warn("status", "warning", language.phrase("warning.subpotent"));
  if (type === "Patient" && list(resource.link).length) warn("status", "info", language.phrase("warning.linked"));

  const { start, end } = validity(formats, resource);
  const ended = Boolean(end && calendar.hasPassed(end));
  if (end && ended) warn("ended", "info", language.phrase("warning.ended", { date: end.day }));
  if (start && calendar.isFuture(start)) warn("not-started", "info", language.phrase("warning.notStarted", { date: start.day }));

  const decisive = statuses.find(({ code }) => code === "entered-in-error") ?? statuses.find(({ code }) => NEGATIONS.includes(code));
  return {
    status: decisive ?? statuses[0] ?? null,
    codes: [...all, intent],
    voided: all.includes("entered-in-error"),
    negated: isProhibition || all.some((code) => NEGATIONS.includes(code)),
    ended,
    warnings,
  };
}
