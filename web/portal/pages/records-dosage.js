// Renders FHIR R4 Dosage elements as text. A partial dosage can read as a different one, so if a step has an element that this
// module cannot render, the module shows a notice instead of that step.

import { has, language, listed, number, t } from "../parts/language.js";
import { concept, quantity } from "./records-facts.js";
import { dateOf, measured, rangeText, ratioText } from "./records-values.js";

const STEPS_MAX = 50;
const TEXT_CHARS_MAX = 10_000;
const TIME_UNITS = new Map([["s", "second"], ["min", "minute"], ["h", "hour"], ["d", "day"], ["wk", "week"], ["mo", "month"], ["a", "year"]]);
const WEEKDAYS = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
/** These events refer to every meal. Next to another event, they could either qualify it or add to it. */
const ANY_MEAL = new Set(["C", "AC", "PC"]);

class Unsupported extends Error {}

/** Returns a value if it is truthy, and otherwise abandons the step. */
function required(value) {
  if (!value) throw new Unsupported();
  return value;
}

const isPresent = (value) => value !== undefined && value !== null;
const all = (value) => (isPresent(value) ? [value].flat() : []);
const optional = (value, render) => (isPresent(value) ? render(value) : "");
const positive = (value) => required(Number.isFinite(value) && value > 0 && value);
const freeText = (value) => optional(value, () => required(typeof value === "string" && value.length <= TEXT_CHARS_MAX) && value.trim());
const conceptName = (value) => required(concept(value)?.name);
const amount = (value) => measured(required(quantity(value)));

/** Checks that no element remains after the caller has taken those that it renders. */
function requireEmpty(rest) {
  required(Object.entries(rest).every(([name, value]) => name === "id" || !isPresent(value)));
}

/** Returns "4 hours" or "4 to 6 hours". */
function duration(low, high, code) {
  const options = { style: "unit", unit: required(TIME_UNITS.get(code)), unitDisplay: "long", maximumSignificantDigits: 15 };
  const end = number(positive(high ?? low), /** @type {Intl.NumberFormatOptions} */ (options));
  return (high ?? low) === low ? end : t("records.dosage.range", { low: positive(low), high: end });
}

/** Returns "once", "3 times", "1 to 3 times" or "up to 3 times". */
function times(low, high) {
  if (!isPresent(low)) return t("records.dosage.times.max", { count: positive(high) });
  if ((high ?? low) === low) return t("records.dosage.times", { count: positive(low) });
  return t("records.dosage.times.range", { low: positive(low), high: positive(high) });
}

/** Returns "2 times a day" or "every 7 days". */
function interval({ frequency, frequencyMax, period, periodMax, periodUnit }) {
  const every = t("records.dosage.every", { duration: duration(period, periodMax, periodUnit) });
  const isSingleUnit = period === 1 && (periodMax ?? 1) === 1 && has(`records.dosage.per.${periodUnit}`);
  if (!isPresent(frequency ?? frequencyMax)) return isSingleUnit ? t(`records.dosage.each.${periodUnit}`) : every;
  const count = times(frequency, frequencyMax);
  if (isSingleUnit) return `${count} ${t(`records.dosage.per.${periodUnit}`)}`;
  return frequency === 1 && (frequencyMax ?? 1) === 1 ? every : `${count} ${every}`;
}

function weekdays(codes) {
  required(codes.every((code) => WEEKDAYS.includes(code)));
  const names = WEEKDAYS.filter((code) => codes.includes(code)).map((code) => t(`records.dosage.day.${code}`));
  return t("records.dosage.days", { days: listed(names) });
}

function events(codes, offset) {
  required(codes.length === 1 || !codes.some((code) => ANY_MEAL.has(code)));
  // An offset has a direction only for events that are before or after a meal.
  required(!offset || (codes.length && codes.every((code) => /^[AP]C/.test(code))));
  const lead = offset ? `${duration(offset, null, "min")} ` : "";
  return listed(codes.map((code) => required(has(`records.dosage.when.${code}`)) && lead + t(`records.dosage.when.${code}`)));
}

function clockTime(value) {
  const [, hours, minutes, seconds = "00"] = required(/^([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/.exec(value));
  return new Intl.DateTimeFormat(language(), { timeStyle: seconds === "00" ? "short" : "medium", timeZone: "UTC" })
    .format(Date.UTC(2000, 0, 1, Number(hours), Number(minutes), Number(seconds)));
}

function date(value) {
  required(typeof value === "string" && /^\d{4}/.test(value) && !Number.isNaN(Date.parse(value)));
  return dateOf(value);
}

/** Returns the phrases for a Timing.repeat. The first phrase is the interval, which may be empty. */
function schedule(repeat) {
  const { frequency, frequencyMax, period, periodMax, periodUnit, dayOfWeek, timeOfDay, when, offset, count, countMax,
    duration: length, durationMax, durationUnit, boundsDuration, boundsPeriod, ...rest } = repeat;
  requireEmpty(rest);
  const [days, clock, meals] = [all(dayOfWeek), all(timeOfDay), all(when)];
  const hasPeriod = isPresent(period ?? periodMax ?? periodUnit);
  const perDay = clock.length + meals.length;
  const perPeriod = (perDay || 1) * (["wk", "mo", "a"].includes(periodUnit) ? days.length || 1 : 1);
  // A frequency that contradicts the listed times, or that has no period, is ambiguous.
  if (isPresent(frequency ?? frequencyMax)) required(hasPeriod ? (frequencyMax ?? frequency) >= perPeriod : !isPresent(frequencyMax) && frequency === perDay);
  // "Once a day, on Mondays" invites a daily dose, so only the weekdays are shown.
  const isOnlyWeekdays = days.length && periodUnit === "d" && [frequency, frequencyMax, periodMax].every((value) => (value ?? 1) === 1) && period === 1;
  return [
    hasPeriod && !isOnlyWeekdays ? interval(repeat) : "",
    days.length ? weekdays(days) : "",
    events(meals, offset),
    clock.length ? t("records.dosage.at", { times: listed(clock.map(clockTime)) }) : "",
    optional(length ?? durationMax, () => t("records.dosage.over", { duration: duration(length, durationMax, durationUnit) })),
    optional(count ?? countMax, () => t("records.dosage.total", { times: times(count, countMax) })),
    optional(boundsDuration, ({ value, code, unit, comparator }) =>
      required(!comparator) && t("records.dosage.for", { duration: duration(value, null, code ?? unit) })),
    optional(boundsPeriod?.start, (start) => t("records.dosage.from", { date: date(start) })),
    optional(boundsPeriod?.end, (end) => t("records.dosage.until", { date: date(end) })),
  ];
}

function timingPhrases({ repeat, code, ...rest }) {
  requireEmpty(rest);
  // The code restates the schedule, so it is needed only if the schedule has no period.
  return [...schedule(repeat ?? {}), isPresent(repeat?.period) ? "" : optional(code, conceptName)];
}

function doseAndRateText({ type: _type, doseQuantity, doseRange, rateQuantity, rateRange, rateRatio, ...rest }) {
  requireEmpty(rest);
  const range = ({ low, high }) => required(rangeText(...[low, high].map((limit) => limit && required(quantity(limit)))));
  return [optional(doseQuantity, amount), optional(doseRange, range), optional(rateQuantity, amount), optional(rateRange, range),
    optional(rateRatio, ratio)].filter(Boolean).join(", ");
}

const ratio = ({ numerator, denominator }) => ratioText(required(quantity(numerator)), required(quantity(denominator)));

function stepText(step) {
  const { sequence: _sequence, text, patientInstruction, additionalInstruction, timing, asNeededBoolean, asNeededCodeableConcept,
    site, route, method, doseAndRate, maxDosePerPeriod, maxDosePerAdministration, maxDosePerLifetime, ...rest } = step;
  required(!all(step.modifierExtension).length);
  // The prescriber's own text is the complete instruction.
  if (freeText(text)) return [...new Set([freeText(text), freeText(patientInstruction)])].filter(Boolean).join("; ");
  requireEmpty(rest);
  required(all(doseAndRate).length <= 1 && typeof (asNeededBoolean ?? false) === "boolean");
  const dose = optional(all(doseAndRate)[0], doseAndRateText);
  const [often, ...details] = timingPhrases(timing ?? {});
  const isEvery = often.startsWith(t("records.dosage.every", { duration: "" }));
  return [
    [dose, often].filter(Boolean).join(isEvery ? " " : ", "),
    ...details,
    ...[route, site, method].map((value) => optional(value, conceptName)),
    optional(asNeededCodeableConcept, (reason) => t("records.dosage.needed", { reason: conceptName(reason) })) || (asNeededBoolean && t("records.needed")),
    optional(maxDosePerAdministration, (limit) => t("records.dosage.max.dose", { amount: amount(limit) })),
    optional(maxDosePerPeriod, (limit) => t("records.dosage.max", { amount: ratio(limit) })),
    optional(maxDosePerLifetime, (limit) => t("records.dosage.max.lifetime", { amount: amount(limit) })),
    ...all(additionalInstruction).map(conceptName),
    freeText(patientInstruction),
  ].filter(Boolean).join(", ");
}

function stepOrNotice(step) {
  try {
    return stepText(required(typeof step === "object" && step));
  } catch (error) {
    if (error instanceof Unsupported) return t("records.dosage.unsupported");
    throw error;
  }
}

/**
 * Describes a dosage in the reader's language. Steps with the same sequence number apply together, and the others follow in order.
 * @param {any[]} steps the Dosage elements of one resource @returns {string}
 */
export function dosageText(steps) {
  const numbered = steps.filter((step) => Number.isInteger(step?.sequence)).length;
  if (steps.length > STEPS_MAX || (numbered && numbered < steps.length)) return t("records.dosage.unsupported");
  const phases = [...Map.groupBy(steps, (step) => (numbered ? step.sequence : 0))].sort(([a], [b]) => a - b);
  return phases.map(([, phase]) => phase.map(stepOrNotice).filter(Boolean).join(t("records.dosage.and"))).filter(Boolean).join(t("records.dosage.then"));
}
