// Arranges results as series: one for each test, in the unit of its newest value.

import { magnitude, quantityText, unitText, type Formats } from "./datatypes.ts";
import type { Described } from "./describe.ts";
import { distinct, groupBy, join, loincCode, lookup, object, objects, text } from "./elements.ts";
import { geneOf, isGenetic } from "./genetics.ts";
import { dateOf, newestFirst } from "./reconcile.ts";
import { bloodPressure, DIASTOLIC, SYSTOLIC, unitCode, type Measurement } from "./results.ts";
import { sortWarnings } from "./status.ts";
import { identityKeys } from "./titles.ts";
import type { Series, SeriesPoint, Test } from "./types.ts";

const PLOTTED_POINTS_MIN = 2;
const CONVERTED_DIGITS = 4;
const LEVELS_BY_URGENCY = ["critical", "abnormal", "other", "normal"];
/** Tests that are plotted together, in display order. */
const GROUPS = [
  ["weight", ["29463-7", "3141-9", "3142-7", "8335-2"]],
  ["bloodPressure", [SYSTOLIC, DIASTOLIC]],
  ["glucose", ["2339-0", "2345-7", "1558-6", "15074-8", "14749-6", "14771-0", "41653-7", "41604-0", "2340-8"]],
] as const;
/** Each table gives its units as multiples of one base unit. */
const FACTORS: Record<string, number>[] = [
  { kg: 1, g: 0.001, gram: 0.001, "[lb_av]": 0.45359237, lb: 0.45359237, lbs: 0.45359237 },
  { cm: 1, m: 100, mm: 0.1, "[in_i]": 2.54, in: 2.54 },
  { "mm[Hg]": 1, mmHg: 1, "mm Hg": 1 },
  { "g/L": 1, "g/dL": 10, "mg/dL": 0.01, "mg/L": 0.001, "ug/L": 1e-6, "ng/mL": 1e-6, "ng/L": 1e-9, "pg/mL": 1e-9 },
  { "mmol/L": 1, "umol/L": 0.001 },
  { "10*9/L": 1, "10*3/uL": 1 },
];
/** These factors are rounded, so a flowsheet does not use them. */
const PRESSURE_FACTORS: Record<string, number> = { "mm[Hg]": 1, mmHg: 1, "mm Hg": 1, kPa: 7.50062 };
const GLUCOSE_FACTORS: Record<string, number> = { "mg/dL": 1, "mmol/L": 18.016 };
const BLOOD = /blood|serum|plasma|blut|^(bld|bldv|ser|plas)$/;
const CELSIUS = ["Cel", "°C"];
const FAHRENHEIT = ["[degF]", "°F"];

interface Result {
  item: Described;
  measurement: Measurement;
  /** Whether the result may join only those of the same test, in a unit that converts exactly. */
  isStrict: boolean;
}

/** Converts a value between units, or returns null if no conversion is known. */
function convert(value: number | null, fromUnit: string, toUnit: string, { measurement, isStrict }: Result): number | null {
  const [from, to] = [fromUnit, toUnit].map((unit) => unit.replace(/(?<=\/[dm]?)l$/, "L"));
  if (value === null || from === to || [CELSIUS, FAHRENHEIT].some((names) => names.includes(from) && names.includes(to))) return value;
  if (FAHRENHEIT.includes(from) && CELSIUS.includes(to)) return ((value - 32) * 5) / 9;
  if (CELSIUS.includes(from) && FAHRENHEIT.includes(to)) return (value * 9) / 5 + 32;
  const rounded = isStrict ? [] : [PRESSURE_FACTORS, ...(groupOf(measurement) === "glucose" ? [GLUCOSE_FACTORS] : [])];
  const table = [...FACTORS, ...rounded].find((factors) => lookup(factors, from) && lookup(factors, to));
  return table ? (value * table[from]) / table[to] : null;
}

const groupOf = ({ code }: Measurement) => GROUPS.find(([, members]) => members.some((member) => member === loincCode(code)))?.[0];

function testKey({ item, measurement, isStrict }: Result): string {
  // Two hospitals may use one name or local code for different tests.
  const source = isStrict ? `${item.entry.source} ` : "";
  const identity = (code: unknown) => loincCode(code) || source + (identityKeys({ text: "", concepts: [code], element: "" })[0] || item.entry.recordId);
  const group = isStrict ? undefined : groupOf(measurement);
  // A component without a LOINC code, such as "Score", means something only within its observation.
  const parent = measurement.code === item.resource.code || loincCode(measurement.code) ? "" : `${identity(item.resource.code)}/`;
  // A result about someone else, such as a fetus, must not join the patient's own series.
  const focus = objects(item.resource.focus).map((target) => ` ${text(target.reference) || text(target.display)}`).join("");
  // The results for different genes share a code.
  const gene = isGenetic(item.resource) ? ` ${item.entry.title} ${geneOf(item.resource)}` : "";
  // One code serves the cultures of blood and urine. Most laboratories leave out the specimen if it is blood.
  const materials = isStrict && item.entry.category === "results" ? item.materials.filter((material) => !BLOOD.test(material)).map((material) => ` ${material}`).join("") : "";
  return parent + (group && group !== "bloodPressure" ? group : identity(measurement.code)) + focus + gene + materials;
}

/** Returns a value's number in a row's unit. A value without a number, or with a comparator in another unit, keeps its whole text. */
function amountOf(formats: Formats, result: Result, unit: string): Pick<SeriesPoint, "amount" | "isConverted"> {
  const { quantity, roundedQuantity, readable } = result.measurement;
  const [recorded, converted] = [magnitude(quantity), convert(magnitude(quantity), unitCode(quantity), unit, result)];
  if (converted === null || (converted !== recorded && quantity.comparator)) return { amount: readable };
  if (converted === recorded) return { amount: quantityText(formats, roundedQuantity, "") };
  const digits = Math.max(CONVERTED_DIGITS, String(Math.trunc(Math.abs(converted))).length);
  return { amount: quantityText(formats, { value: Number(converted.toPrecision(digits)) }, ""), isConverted: true };
}

function pointOf(formats: Formats, result: Result, unit: string): SeriesPoint {
  const [{ language }, { item, measurement }] = [formats, result];
  const { entry } = item;
  const { quantity, limits } = measurement;
  const inUnit = (value: unknown) => convert(magnitude(value), unitCode(value) || unitCode(quantity), unit, result);
  const warnings = entry.warnings.filter(({ code }) => code !== "result");
  if (!entry.date) warnings.push({ code: "incomplete", severity: "info", text: language.phrase("warning.undated") });
  const isExact = !quantity.comparator && (entry.date?.iso.length ?? 0) >= 10 && entry.status?.code !== "cancelled" && !warnings.some(({ code }) => code === "modifier");
  return {
    recordId: entry.recordId, source: entry.source, confirmed: entry.confirmed, date: dateOf(item),
    value: isExact ? inUnit(quantity) : null, text: measurement.value, readable: measurement.readable,
    referenceRange: measurement.referenceRange, low: inUnit(limits.low), high: inUnit(limits.high),
    interpretation: measurement.interpretation, warnings, ...(result.isStrict && { ...amountOf(formats, result, unit), isUndated: !entry.date, isCancelled: entry.status?.code === "cancelled" }),
  };
}

/** Splits the results of one test, newest first, into sets with convertible units. Results without a number join the first set. */
function byUnit(results: Result[]): Map<unknown, Result[]> {
  const units: unknown[] = [];
  const unitFor = (result: Result) => {
    const { quantity } = result.measurement;
    if (magnitude(quantity) === null) return units[0];
    const known = units.find((unit) => convert(1, unitCode(quantity), unitCode(unit), result) !== null);
    if (!known) units.push(quantity);
    return known ?? quantity;
  };
  results.forEach(unitFor);
  return groupBy(results, unitFor);
}

/** Returns a record's values. A genetic result is one value, and has none of its own if a report shows it. */
function measurementsOf({ entry, resource, measurements }: Described): Measurement[] {
  if (!isGenetic(resource)) return measurements.filter(({ hasValue }) => hasValue);
  if (entry.nested || !entry.value) return [];
  if (measurements[0]?.hasValue) return [measurements[0]];
  const { title, value, readable, referenceRange, interpretation } = entry;
  return [{ code: resource.code, title, value, readable, hasValue: true, quantity: {}, roundedQuantity: {}, referenceRange, limits: {}, interpretation }];
}

/** Returns the results of observations and genetic reports as series, and as the rows of a table. */
export function buildSeries(formats: Formats, records: Described[], isStrict = false): { series: Series[]; tests: Test[] } {
  const results = records.filter(({ entry }) => !entry.voided).sort(newestFirst).flatMap((item) => measurementsOf(item).map((measurement) => ({ item, measurement, isStrict })));
  const ranked = [...groupBy(results, testKey)].flatMap(([test, all]) => [...byUnit(all)].map(([quantity, members]) => {
    const [{ item, measurement }] = members;
    const [group, unit] = [item.resource.focus ? undefined : groupOf(measurement), unitText(object(quantity))];
    const points = members.map((result) => pointOf(formats, result, unitCode(quantity))).reverse();
    // The name of the newest test, such as "Fasting glucose", must not label the results of other tests.
    const isMixed = members.some((result) => loincCode(result.measurement.code) !== loincCode(measurement.code));
    const title = group && isMixed ? formats.language.phrase(group) : measurement.title || item.entry.title;
    const series: Series = {
      key: `${test} ${unitCode(quantity)}`, title, unit, category: item.entry.category === "vitals" ? "vitals" : "results",
      group: `${group ?? test} ${unit}`, groupTitle: group ? formats.language.phrase(group) : title,
      points, plottable: points.filter(({ value }) => value !== null).length >= PLOTTED_POINTS_MIN,
    };
    return { series, members, isPressure: group === "bloodPressure", rank: group ? GROUPS.findIndex(([name]) => name === group) + (test === DIASTOLIC ? 0.5 : 0) : GROUPS.length };
  }));
  ranked.sort((a, b) => a.rank - b.rank);
  const tests = [...groupBy(ranked, ({ series, isPressure }) => (!isPressure ? series : isStrict ? series.unit : "")).values()].map((parts): Test => {
    const [{ series, isPressure }] = parts;
    const plots = parts.map((part) => part.series).filter(({ plottable, unit }) => plottable && unit === series.unit);
    const { key, category, unit } = series;
    if (!isPressure) return { key, category, unit, plots, title: series.title, points: series.points };
    const points = pressurePoints(formats, parts.flatMap(({ members }) => members));
    // A pressure in another unit than its row's keeps that unit.
    const withAmount = (point: SeriesPoint) => ({ ...point, amount: point.readable.endsWith(` ${unit}`) ? point.readable.slice(0, -unit.length - 1) : point.readable });
    return { key, category, unit, plots, title: series.groupTitle, points: isStrict ? points.map(withAmount) : points };
  });
  return { series: ranked.map(({ series }) => series), tests };
}

/** Combines systolic and diastolic values, oldest first. Separate observations are a pair if one source made only these two at that time. */
function pressurePoints(formats: Formats, results: Result[]): SeriesPoint[] {
  const occasionOf = ({ item: { entry, measurements } }: Result) =>
    (measurements.length > 1 || !entry.date ? entry.recordId : `${entry.source} ${entry.confirmed} ${entry.date.iso}`);
  return [...groupBy(results.toSorted((a, b) => newestFirst(a.item, b.item)), occasionOf).values()].flatMap((occasion) => {
    const measurements = occasion.map(({ measurement }) => measurement);
    const points = occasion.map((result) => pointOf(formats, result, unitCode(result.measurement.quantity)));
    const value = bloodPressure(formats, measurements);
    if (!value) return points.map((point, index) => ({ ...point, text: `${measurements[index].title} ${point.text}`, readable: `${measurements[index].title} ${point.readable}` }));
    const flags = [...points.map(({ interpretation }) => interpretation), ...occasion.map(({ item }) => item.entry.interpretation)];
    const interpretation = LEVELS_BY_URGENCY.map((level) => flags.find((flag) => flag?.level === level)).find(Boolean) ?? null;
    const systolicFirst = loincCode(measurements[0].code) === SYSTOLIC ? points : points.toReversed();
    return [{
      ...systolicFirst[0], value: null, low: null, high: null, text: value, readable: bloodPressure(formats, measurements, "roundedQuantity"), interpretation,
      referenceRange: points.some(({ referenceRange }) => referenceRange) ? join(systolicFirst.map(({ referenceRange }) => referenceRange || "?"), " / ") : "",
      warnings: sortWarnings(points.flatMap(({ warnings }) => warnings)),
      pairedRecordId: distinct(systolicFirst.map(({ recordId }) => recordId))[1],
    }];
  }).reverse();
}
