// Estimates when a course of medication without an end date is over. `formats/clinical/courses.py` follows the same rules.

import { magnitude } from "./datatypes.ts";
import { dosageSteps, timeUnit } from "./dosage.ts";
import { fold, groupBy, lookup, object, select, text, type Json } from "./elements.ts";

const DAYS_PER_UNIT: Record<string, number> = { s: 1 / 86_400, min: 1 / 1440, h: 1 / 24, d: 1, wk: 7, mo: 30, a: 365 };
const WRITTEN_LENGTH = /\b(?:for|fur|x) ?(\d{1,3}) (?:(days?|tage?)|weeks?|wochen?)\b/;
/** After one of these words, the written length may cover only a part of the treatment. */
const CONTINUES = /\b(then|thereafter|followed|repeat\w*|cycles?|dann|danach|anschlie\w*|wiederhol\w*|zyklus)/;

/** Returns the length of a Duration in days, or null if its value or unit is unknown. */
export function daysOf(duration: unknown): number | null {
  const [value, factor] = [magnitude(duration), lookup(DAYS_PER_UNIT, timeUnit(duration))];
  return value !== null && factor ? value * factor : null;
}

/** Returns the longest time that a dosage step can last, or null if the step does not say. */
function stepDays(step: unknown): number | null {
  const repeat = object(select(step, "timing.repeat")[0]);
  const bounds = repeat.boundsDuration ?? object(repeat.boundsRange).high;
  if (bounds) return text(object(bounds).comparator).startsWith(">") ? null : daysOf(bounds);
  if (object(step).asNeededBoolean || object(step).asNeededCodeableConcept) return null;
  const count = magnitude({ value: repeat.countMax ?? repeat.count });
  const period = daysOf({ value: repeat.periodMax ?? repeat.period, code: repeat.periodUnit });
  if (count === 1) return 1;
  if (count && period && !repeat.dayOfWeek) return (count * period) / (magnitude({ value: repeat.frequency }) || 1);
  const written = fold(text(object(step).text));
  const [, length, days] = WRITTEN_LENGTH.exec(written) ?? [];
  return length && !CONTINUES.test(written) ? Number(length) * (days ? 1 : 7) : null;
}

/** Returns the length of a resource's whole course in days, or null if any of its steps has no limit. */
export function courseDays(resource: Json): number | null {
  const phases = [...groupBy(dosageSteps(resource), (step) => Number(object(step).sequence)).values()].map((steps) => steps.map(stepDays));
  if (!phases.length || phases.flat().includes(null)) return null;
  return phases.reduce((sum, lengths) => sum + Math.max(...lengths.map(Number)), 0);
}
