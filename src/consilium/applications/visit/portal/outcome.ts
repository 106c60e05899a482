// The form with which a clinician finishes an Encounter. It offers the chart's conditions and the clinic's codes.

import { type Choice, type Field, form, type FormValues, t } from "consilium-web/portal/parts/kit.ts";
import type { SourceRecord } from "consilium-web/portal/records/source.ts";
import type { Choices, Code, Entry } from "./entries.ts";

const SNOMED = { value: "http://snomed.info/sct", label: "SNOMED CT" };
const DIAGNOSIS_SYSTEMS: Choice[] = [
  { value: "http://hl7.org/fhir/sid/icd-10-cm", label: "ICD-10-CM" },
  { value: "http://hl7.org/fhir/sid/icd-10", label: "ICD-10" },
  { value: "http://fhir.de/CodeSystem/bfarm/icd-10-gm", label: "ICD-10-GM" },
  SNOMED,
];
const SERVICE_SYSTEMS: Choice[] = [{ value: "http://www.ama-assn.org/go/cpt", label: "CPT" }, SNOMED];
const TITLE_CHARS_MAX = 200;
const OTHER = "other";

interface Concept {
  text?: string;
  coding?: Partial<Code>[];
}

export interface OutcomeOptions {
  entry: Entry;
  choices: Choices;
  conditions: Code[];
  /** The selections, "diagnosis" and "service", for which the clinician has chosen to type a code. */
  typedCodes: string[];
  typeCodes(names: string[]): void;
  submit(outcome: { diagnoses: Code[]; service?: Code; is_self_paid: boolean }, key: string): Promise<void>;
}

const keyOf = ({ system, code }: Code): string => `${system}|${code}`;
const byKey = (codes: (Code | null)[]): Map<string, Code> => new Map(codes.flatMap((code) => (code ? [[keyOf(code), code] as const] : [])));
const choicesOf = (codes: Map<string, Code>): Choice[] => [...codes].map(([value, { code, display }]) => ({ value, label: display ? `${display} (${code})` : code }));
const hasCode = (concept: unknown, ...codes: string[]): boolean => Boolean((concept as Concept | undefined)?.coding?.some(({ code = "" }) => codes.includes(code)));

/** Returns the codes of a chart's current conditions. Payers need ICD codes, so those are preferred. */
export function conditionsOf(records: readonly SourceRecord[]): Code[] {
  return records.flatMap(({ resource, confirmed }) => {
    const isOver = hasCode(resource.clinicalStatus, "inactive", "resolved") || hasCode(resource.verificationStatus, "refuted", "entered-in-error");
    if (resource.resourceType !== "Condition" || !confirmed || isOver) return [];
    const { text, coding = [] } = (resource.code ?? {}) as Concept;
    const { system, code, display } = coding.find((candidate) => candidate.system?.includes("icd")) ?? coding[0] ?? {};
    return system && code ? [{ system, code, display: (display ?? text ?? "").trim().slice(0, TITLE_CHARS_MAX) }] : [];
  });
}

/** Returns the fields for a code that is not offered. */
function typedFields(name: string, systems: Choice[]): Field[] {
  const validate = (values: FormValues): string | undefined => (/^[!-~]+$/.test(values.text(`${name}Code`)) ? undefined : t("outcome.badCode"));
  return [
    { type: "select", name: `${name}System`, label: t(`outcome.${name}.system`), choices: systems, value: systems[0].value },
    { name: `${name}Code`, label: t(`outcome.${name}.code`), maxLength: 64, validate },
    { name: `${name}Title`, label: t(`outcome.${name}.title`), maxLength: TITLE_CHARS_MAX },
  ];
}

/** Renders the form. */
export function outcomeForm({ entry, choices, conditions, typedCodes, typeCodes, submit }: OutcomeOptions): unknown {
  const diagnoses = byKey([...conditions, ...choices.diagnoses, ...entry.diagnoses]);
  const services = byKey([...choices.services.map((service) => service.billing_code), entry.billing_code]);
  const other = { value: OTHER, label: t("outcome.other") };
  const [principal, ...further] = entry.diagnoses.map(keyOf);
  const chosen = (values: FormValues, name: string, codes: Map<string, Code>): Code =>
    codes.get(values.text(name)) ?? { system: values.text(`${name}System`), code: values.text(`${name}Code`), display: values.text(`${name}Title`) };
  const furtherField: Field = { type: "checkboxes", name: "further", label: t("outcome.further"), optional: true, choices: choicesOf(diagnoses), value: further };
  return form({
    fields: [
      { type: "select", name: "diagnosis", label: t("outcome.diagnosis"), choices: [...choicesOf(diagnoses), other], value: principal },
      ...(typedCodes.includes("diagnosis") ? typedFields("diagnosis", DIAGNOSIS_SYSTEMS) : []),
      ...(diagnoses.size ? [furtherField] : []),
      { type: "select", name: "service", label: t("outcome.service"), optional: true,
        validate: (values) => (values.text("service") || values.text("payment") === "self" ? undefined : t("outcome.needsService")),
        choices: [...choicesOf(services), other], value: entry.billing_code ? keyOf(entry.billing_code) : "" },
      ...(typedCodes.includes("service") ? typedFields("service", SERVICE_SYSTEMS) : []),
      { type: "radios", name: "payment", label: t("outcome.payment"), value: entry.is_self_paid ? "self" : "insured",
        choices: [{ value: "insured", label: t("outcome.insured") }, { value: "self", label: t("outcome.selfPaid") }] },
    ],
    button: t(entry.status === "finished" ? "outcome.save" : "outcome.finish"),
    change: (values) => typeCodes(["diagnosis", "service"].filter((name) => values.text(name) === OTHER)),
    submit: async (values, key) => {
      await submit({
        diagnoses: [chosen(values, "diagnosis", diagnoses), ...values.list("further").flatMap((code) => diagnoses.get(code) ?? [])],
        service: values.text("service") ? chosen(values, "service", services) : undefined,
        is_self_paid: values.text("payment") === "self",
      }, key);
      typeCodes([]);
    },
  }, `${entry.id} ${entry.status}`);
}
