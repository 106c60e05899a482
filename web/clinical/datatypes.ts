// Formats concepts, quantities, ranges, ratios, periods and names. Nothing is rounded or truncated.

import type { CodeableConcept, HumanName, Period, Quantity, Range, Ratio } from "fhir/r4.js";
import type { Calendar } from "./calendar.ts";
import { codings, isPresent, join, list, lookup, object, objects, text, type Json } from "./elements.ts";
import { recordedDigits } from "./json.ts";
import type { Language } from "./language.ts";
import { CODES, HL7_CONCEPTS } from "./texts/codes.ts";

export interface Formats {
  language: Language;
  calendar: Calendar;
}

const DECIMAL = /^-?\d+(\.\d+)?(e[+-]?\d+)?$/i;
const SEMANTIC_TAG = / \((disorder|finding|procedure|situation|regime\/therapy|observable entity|event|substance|product|morphologic abnormality|qualifier value|physical object|body structure)\)$/i;
/** UCUM codes as people write them. */
const UNITS: Record<string, string> = {
  1: "", Cel: "°C", "[degF]": "°F", "kg/m2": "kg/m²", "mm[Hg]": "mmHg", "[lb_av]": "lb", "[in_i]": "in", "[in_us]": "in", "[oz_av]": "oz",
  "mL/min/{1.73_m2}": "mL/min/1.73 m²", "[pH]": "pH",
};
/** Lower is better. A name without a use ranks 2. */
const NAME_RANKS: Record<string, number> = { official: 0, usual: 1, nickname: 3, temp: 3, anonymous: 3, old: 4, maiden: 4 };

/** Returns the name that the source gave a concept, or "". */
export function recordedName(value: unknown): string {
  const concept = object<CodeableConcept>(value);
  const named = codings(concept).filter((coding) => text(coding.display));
  const coding = named.find(({ userSelected }) => userSelected === true) ?? named[0];
  return (text(value) || text(concept.text) || text(coding?.display) || text(concept.display)).replace(SEMANTIC_TAG, "");
}

/** Returns a concept's name, or else its code. */
export function conceptText({ language }: Formats, value: unknown): string {
  const coding = codings(value).find(({ code }) => text(code));
  const name = recordedName(value);
  if (name || !coding) return name;
  const code = text(coding.code);
  const isFromHl7 = /^http:\/\/(terminology\.)?hl7\.org\//.test(text(coding.system));
  return (isFromHl7 && (language.word(HL7_CONCEPTS, code) || language.word(CODES, code) || (/^[a-z-]{4,}$/.test(code) && code))) || language.phrase("code", { code });
}

/** Returns the recorded digits of a numeric member, or "". Some sources write numbers as strings. */
export function digitsOf(parent: Json, name: string): string {
  const digits = recordedDigits(parent, name) ?? (typeof parent[name] === "number" ? String(parent[name]) : text(parent[name]));
  return DECIMAL.test(digits) ? digits : "";
}

/** Returns the value of a Quantity, or null. */
export function magnitude(quantity: unknown): number | null {
  const value = Number(digitsOf(object(quantity), "value") || NaN);
  return Number.isFinite(value) ? value : null;
}

/** Returns the unit of a Quantity or the currency of Money. */
export function unitText(value: unknown): string {
  const quantity = object<Quantity>(value);
  const unit = text(quantity.unit) || text(quantity.code) || text(quantity.currency);
  return lookup(UNITS, unit) ?? unit
    .replace(/\[(IU|iU)\]/g, "IU")
    .replace(/[{}]/g, "")
    .replace(/(?<=^|\/)u(?=(L|l|mol|g)\b)/g, "µ")
    .replace(/^10[*^](\d+)/, (_, power: string) => `× 10${power.replace(/\d/g, (digit) => "⁰¹²³⁴⁵⁶⁷⁸⁹"[Number(digit)])}`);
}

/** Puts a comparator before an amount. An unknown comparator is shown as recorded. */
export function compared({ language }: Formats, comparator: string, amount: string): string {
  if (comparator === "<" || comparator === "<=" || comparator === ">" || comparator === ">=") return language.phrase(comparator, { amount });
  return `${comparator} ${amount}`.trim();
}

/** Formats a Quantity, or returns "" if it has no number. */
export function quantityText(formats: Formats, value: unknown, unit = unitText(value)): string {
  const quantity = object<Quantity>(value);
  const digits = digitsOf(quantity, "value");
  return digits && compared(formats, text(quantity.comparator), `${formats.language.decimal(digits)} ${unit}`.trim());
}

/** Formats a Range, or returns "" if a limit is malformed or both are absent. */
export function rangeText(formats: Formats, value: unknown): string {
  const { low, high } = object<Range>(value);
  const [lowText, highText] = [quantityText(formats, low), quantityText(formats, high)];
  if ((isPresent(object(low).value) && !lowText) || (isPresent(object(high).value) && !highText)) return "";
  if (lowText && highText) {
    return formats.language.phrase("range", { low: unitText(low) === unitText(high) ? quantityText(formats, low, "") : lowText, high: highText });
  }
  if (object(lowText ? low : high).comparator) return lowText || highText;
  return (lowText || highText) && compared(formats, lowText ? ">=" : "<=", lowText || highText);
}

/** Formats a Ratio, or returns "" if a term is missing. */
export function ratioText(formats: Formats, value: unknown): string {
  const { numerator, denominator } = object<Ratio>(value);
  const terms = [quantityText(formats, numerator), quantityText(formats, denominator)];
  return terms.every(Boolean) ? terms.join(" / ") : "";
}

/** Formats a date. A malformed one is shown as recorded. */
export const dateText = ({ calendar }: Formats, value: unknown): string => calendar.date(value)?.text ?? text(value);

export function periodText(formats: Formats, value: unknown): string {
  const { start, end } = object<Period>(value);
  const [low, high] = [dateText(formats, start), dateText(formats, end)];
  if (low && high) return low === high ? low : formats.language.phrase("range", { low, high });
  return (low || high) && formats.language.phrase(low ? "from" : "until", { date: low || high });
}

export function nameText(value: unknown): string {
  const name = object<HumanName>(value);
  return text(value) || text(name.text) || [...list(name.given), ...list(name.family), ...list(name.suffix)].map(text).filter(Boolean).join(" ");
}

/** Sorts HumanNames so that the current official name comes first. */
export function rankNames(names: unknown, nowMs: number): Json[] {
  const rank = (name: Json) => (Date.parse(text(object(name.period).end)) < nowMs ? NAME_RANKS.old : lookup(NAME_RANKS, text(name.use)) ?? 2);
  return objects(names).filter(nameText).sort((a, b) => rank(a) - rank(b));
}

/** Appends qualifiers in parentheses. */
export function qualified(main: string, ...qualifiers: string[]): string {
  const details = join(qualifiers);
  return main && details ? join([main, `(${details})`], " ") : main || details;
}
