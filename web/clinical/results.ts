// Describes the values of observations with their reference ranges and flags.

import type { Observation, ObservationReferenceRange, Quantity } from "fhir/r4.js";
import { conceptText, magnitude, qualified, quantityText, rangeText, recordedName, unitText, type Formats } from "./datatypes.ts";
import { choiceKey, codes, distinct, fold, isPresent, join, list, loincCode, object, objects, text, type Json } from "./elements.ts";
import type { FactWriter } from "./facts.ts";
import { institutionsFlag, levelRank, recordedFlag } from "./flags.ts";
import { roundQuantity } from "./rounding.ts";
import { ELEMENTS } from "./texts/labels.ts";
import { testName } from "./titles.ts";
import type { Interpretation } from "./types.ts";

/** The value of an observation or of one of its components. */
export interface Measurement {
  code: unknown;
  title: string;
  /** The value, or the reason for its absence. */
  value: string;
  /** `value` with a readable precision. */
  readable: string;
  hasValue: boolean;
  quantity: Json;
  roundedQuantity: Json;
  referenceRange: string;
  /** The reference range that certainly applies, or an empty object. */
  limits: Json;
  interpretation: Interpretation | null;
}

export const SYSTOLIC = "8480-6";
export const DIASTOLIC = "8462-4";

const NORMAL_RANGE_NAMES = ["normal", "normal range", "reference range"];
const NUMBER = String.raw`([-+]?[0-9]+(?:\.[0-9]+|,[0-9]{1,2})?)`;
/** A range such as `0.6-1.2`, `<5` or `>60 mL/min`. A comma before three digits is ambiguous, so it does not match. */
const RANGE_TEXT = new RegExp(String.raw`^(?:${NUMBER} *[-\u2013] *${NUMBER}|(?:<=?|\u2264) *${NUMBER}|(?:>=?|\u2265) *${NUMBER}) *([^\s0-9.,]\S*)?$`);

export const unitCode = (quantity: unknown): string => text(object<Quantity>(quantity).code) || text(object<Quantity>(quantity).unit);

/** Returns a range with the limits that its text states, if it has no others. HL7 v2 sends only a text. */
function withLimits(range: Json): Json {
  const match = RANGE_TEXT.exec(text(range.text).trim());
  if (!match || range.low || range.high) return range;
  const [, low, high, below, above, unit] = match;
  const limit = (number?: string) => (number ? { value: Number(number.replace(",", ".")), unit } : {});
  return { low: limit(low ?? above), high: limit(high ?? below) };
}

/** Returns a unit in one spelling, because laboratories write the litre as `l` or `L`. */
const unitName = (quantity: unknown) => unitText(quantity).replaceAll(/l\b/g, "L");

/** Compares a value with its range. It concludes nothing if the units differ, or if a comparator leaves the answer open. */
function derivedFlag({ language }: Formats, quantity: Json, limits: Json): Interpretation | null {
  const [value, comparator] = [magnitude(quantity), text(quantity.comparator)];
  const limit = (bound: unknown) => (!unitCode(bound) || unitCode(bound) === unitCode(quantity) || unitName(bound) === unitName(quantity) ? magnitude(bound) : null);
  const [low, high] = [limit(limits.low), limit(limits.high)];
  if (value === null) return null;
  const isHigh = high !== null && (comparator === ">" ? value >= high : ["", ">="].includes(comparator) && value > high);
  const isLow = low !== null && (comparator === "<" ? value <= low : ["", "<="].includes(comparator) && value < low);
  if (!isHigh && !isLow) return null;
  return { level: "abnormal", direction: isHigh ? "high" : "low", code: "", text: language.phrase(isHigh ? "aboveRange" : "belowRange"), derived: true };
}

function referenceRangeText(formats: Formats, writer: FactWriter, value: Json): string {
  const range = object<ObservationReferenceRange>(value);
  const [limits, written, age] = [rangeText(formats, range), text(range.text), rangeText(formats, range.age)];
  const main = limits || written || (range.low || range.high ? writer.unreadable() : "");
  // A text that only repeats the numbers adds nothing.
  const addsWords = limits && /\p{L}/u.test(written.replaceAll(unitText(range.low ?? range.high), ""));
  return qualified(main, addsWords ? written : "", isNormalRange(range) ? "" : conceptText(formats, range.type),
    ...list(range.appliesTo).map((group) => conceptText(formats, group)), age && `${formats.language.word(ELEMENTS, "age")} ${age}`);
}

const isNormalRange = (range: Json) => !range.type || codes(range.type).includes("normal") || NORMAL_RANGE_NAMES.includes(fold(recordedName(range.type)));

/** Describes the value[x] of an observation or component. `ownFlag` is the flag that the institution's rules give it. */
export function measure(formats: Formats, writer: FactWriter, value: Json, ownFlag = ""): Measurement {
  const holder = object<Observation>(value);
  const key = choiceKey(holder, "value");
  const hasValue = Boolean(key) && !(key === "valueQuantity" && !isPresent(object(holder[key]).value));
  const reason = conceptText(formats, holder.dataAbsentReason);
  const quantity = isPresent(holder.valueInteger) ? { value: holder.valueInteger } : object(holder.valueQuantity);
  const ranges = objects(holder.referenceRange);
  const normal = ranges.filter(isNormalRange);
  const limits = normal.length === 1 && !normal[0].appliesTo && !normal[0].age ? normal[0] : {};
  const flags = list(holder.interpretation).map((concept) => recordedFlag(formats, concept)).filter((flag) => flag.text).sort((a, b) => levelRank(a) - levelRank(b));
  // A sender may set N by default, so that flag does not rule out the comparison with the range.
  const derived = flags.every(({ level, code }) => level === "other" || code === "N" || !code) ? derivedFlag(formats, quantity, withLimits(limits)) : null;
  const all = [ownFlag ? institutionsFlag(formats, ownFlag) : derived, ...flags].filter((flag) => flag !== null);
  const shown = hasValue ? writer.member(holder, key) || writer.unreadable() : key || reason ? qualified(formats.language.phrase("noValue"), reason) : "";
  const isPressure = [SYSTOLIC, DIASTOLIC].includes(loincCode(holder.code)) && unitText(quantity) === "mmHg";
  const roundedQuantity = key === "valueQuantity" ? roundQuantity(quantity, limits, isPressure) : quantity;
  return {
    code: holder.code,
    title: testName(formats, holder.code),
    value: shown,
    readable: roundedQuantity !== quantity && shown === quantityText(formats, quantity) ? quantityText(formats, roundedQuantity) : shown,
    hasValue,
    quantity,
    roundedQuantity,
    referenceRange: join(ranges.map((range) => referenceRangeText(formats, writer, range)), "; "),
    limits: withLimits(limits),
    interpretation: all.length ? { ...all[0], text: join(distinct(all.map((flag) => flag.text))) } : null,
  };
}

/** Returns the systolic and diastolic components as one value, or "". */
export function bloodPressure(formats: Formats, components: Measurement[], precision: "quantity" | "roundedQuantity" = "quantity"): string {
  const [upper, lower] = [SYSTOLIC, DIASTOLIC].map((code) => components.filter((component) => loincCode(component.code) === code));
  if (upper.length !== 1 || lower.length !== 1 || unitText(upper[0].quantity) !== unitText(lower[0].quantity)) return "";
  const [systolic, diastolic] = [quantityText(formats, upper[0][precision], ""), quantityText(formats, lower[0][precision])];
  if (!systolic || !diastolic) return "";
  const needsWords = formats.language.isForPatient || upper[0].quantity.comparator || lower[0].quantity.comparator;
  return needsWords ? formats.language.phrase("pressure", { systolic, diastolic }) : `${systolic}/${diastolic}`;
}
