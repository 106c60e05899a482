// What a resource says (records-facts.js) in the reader's language. Names of illnesses, medicines and the like stay as the
// hospital wrote them; for what is measured often there are plain names ("records.loinc.<code>").

import { has, listed, t } from "../parts/language.js";
import { dosageText } from "./records-dosage.js";
import { dateOf, measured, rangeText, ratioText, unitOf } from "./records-values.js";

export { dateOf, measured, unitOf };

/** @typedef {import("./records-facts.js").Facts} Facts */

const UPPER = "8480-6";
const LOWER = "8462-4";
const LOINC = "http://loinc.org";

/** What something is called. @param {import("./records-facts.js").Concept} concept */
export function nameOf({ key, system, name }) {
  if (system === LOINC && has(`records.loinc.${key}`)) return t(`records.loinc.${key}`);
  if (!name) return has(`records.code.${key}`) ? t(`records.code.${key}`) : t("records.coded", { code: key });
  // LOINC's long names say how a laboratory measures.
  return system === LOINC ? name.replace(/ \[[^\]]*\]/g, "").replace(/ in Serum or Plasma| by Automated count/g, "") : name;
}

const CODED = new Set(["state", "doubt", "status", "judged", "danger", "missing", "refrain"]);

/** @returns {string} */
function said(detail, value) {
  if (typeof value === "string") return value;
  if ("value" in value) return measured(value);
  if ("date" in value) return value.date ? dateOf(value.date) : "";
  if ("from" in value) return [value.from, value.until].filter(Boolean).map(dateOf).join(" – ");
  if ("low" in value) return rangeText(value.low, value.high);
  if ("numerator" in value) return ratioText(value.numerator, value.denominator);
  if ("dosage" in value) return dosageText(value.dosage);
  const key = `records.code.${value.key}`;
  return (CODED.has(detail) || value.system === "boolean") && has(key) ? t(key) : nameOf(value);
}

/** What sort of thing it is. @param {string} kind */
export const kindOf = (kind) => (has(`records.kind.${kind}`) ? t(`records.kind.${kind}`) : t("records.kind", { kind: kind.replace(/(?<=[a-z])(?=[A-Z])/g, " ") }));

/**
 * A record in words: `value` is what was measured or found, `lines` the rest with their labels.
 * @param {Facts} facts @param {(reference: string) => Facts | undefined} [find] another record, by what this one calls it
 * @returns {{kind: string, title: string, value: string, lines: [string, string][]}}
 */
export function wordsOf(facts, find = () => undefined) {
  const { kind, title, about, details, members } = facts;
  const concept = title ?? (about && find(about)?.title) ?? null;
  const all = pressed(details).map(([name, values]) => /** @type {const} */ ([name, values]));
  const value = all.filter(([name]) => name === "value").flatMap(([name, values]) => values.map((one) => said(name, one))).join(", ");
  const lines = [];
  for (const [name, values] of all) {
    if (name === "value") continue;
    if (name === "part") lines.push([nameOf(values[0]), said(name, values[1])]);
    else lines.push([t(`records.detail.${name}`), listed(values.map((one) => said(name, one)).filter(Boolean))]);
  }
  const results = members.map(find).filter(Boolean).map((one) => {
    const result = wordsOf({ ...one, members: [] });
    return [result.title, result.value || result.lines[0]?.[1] || ""];
  });
  return { kind: kindOf(kind), title: concept ? nameOf(concept) : "", value, lines: /** @type {any} */ ([...results, ...lines].filter(([, what]) => what)) };
}

// Blood pressure is two numbers that people say in one breath.
function pressed(details) {
  const part = (code) => details.find(([name, [concept, value]]) => name === "part" && concept.key === code && value?.value !== undefined);
  const [upper, lower] = [part(UPPER), part(LOWER)];
  if (!upper || !lower || upper[1][1].code !== lower[1][1].code) return details;
  const whole = ([, [, quantity]]) => measured({ ...quantity, unit: "", code: "" });
  const both = t("records.pressure", { upper: whole(upper), lower: whole(lower), unit: unitOf(upper[1][1].unit) });
  return [["value", [both]], ...details.filter((one) => one !== upper && one !== lower)];
}
