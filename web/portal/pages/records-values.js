// Formats quantities, ranges, ratios and dates in the reader's language, without rounding them.

import { day, has, language, number, t } from "../parts/language.js";

/** Of UCUM, which is for machines: as people write it. */
const UNITS = { "mm[Hg]": "mmHg", Cel: "°C", "[degF]": "°F", "kg/m2": "kg/m²", "/min": "/ min", "[lb_av]": "lb", "[in_i]": "in", "[oz_av]": "oz",
  "mL/min/{1.73_m2}": "mL/min", "[IU]/L": "IU/L", gram: "g", pH: "" };

/** @param {string} unit */
export const unitOf = (unit) => UNITS[unit] ?? unit.replace(/\{[^}]*\}/g, "").replace("uL", "µL").replace(/^10\*(\d+)/, (_, power) => `× 10${superscript(power)}`);
const superscript = (digits) => [...digits].map((one) => "⁰¹²³⁴⁵⁶⁷⁸⁹"[Number(one)]).join("");

/** @param {import("./records-facts.js").Quantity} quantity */
export function measured({ value, unit, code, below = "" }) {
  return [below && (has(`records.below.${below}`) ? t(`records.below.${below}`) : below), number(value), unitOf(unit in UNITS ? unit : code in UNITS ? code : unit)]
    .filter(Boolean).join(" ");
}

/** Formats a range, of which either limit may be absent. @param {any} [low] @param {any} [high] @returns {string} */
export function rangeText(low, high) {
  if (!low || !high) return low || high ? measured({ below: low ? ">=" : "<=", ...(low || high) }) : "";
  return `${measured(low.unit === high.unit ? { ...low, unit: "", code: "" } : low)} – ${measured(high)}`;
}

/** Formats a ratio of two quantities. @param {any} numerator @param {any} denominator */
export const ratioText = (numerator, denominator) => `${measured(numerator)} / ${measured(denominator)}`;

/** A date as precise as it was written: "2019", "May 2019", "12 May 2019". @param {string} written */
export function dateOf(written) {
  const [year, month, date] = written.slice(0, 10).split("-").map(Number);
  if (date) return day(new Date(year, month - 1, date, 12));
  const how = month ? /** @type {const} */ ({ year: "numeric", month: "long" }) : /** @type {const} */ ({ year: "numeric" });
  return new Intl.DateTimeFormat(language(), how).format(new Date(year, (month || 1) - 1, 1, 12));
}
