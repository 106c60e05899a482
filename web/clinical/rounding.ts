// Rounds a computed value such as 2.5903553371032935 for a list. The details of its record keep every digit.

import { digitsOf, magnitude } from "./datatypes.ts";
import type { Json } from "./elements.ts";

/** A value with at most this many significant digits is shown as recorded. */
const RECORDED_DIGITS_MAX = 5;
const SIGNIFICANT_DIGITS = 3;
const DECIMALS_MAX = 20;

/**
 * Returns a Quantity with three significant digits, or four if the first is 1. Digits before the decimal mark are never lost.
 *
 * It keeps more digits if rounding would move the value onto or across a limit of its reference range.
 */
export function roundQuantity(quantity: Json, limits: Json, isWholeNumber = false): Json {
  const value = magnitude(quantity);
  const digits = digitsOf(quantity, "value").replace(/e.*/i, "").replace(/\D/g, "").replace(/^0+/, "");
  if (value === null || value === 0 || digits.length <= RECORDED_DIGITS_MAX) return quantity;
  const significant = SIGNIFICANT_DIGITS + (digits.startsWith("1") ? 1 : 0);
  const bounds = [magnitude(limits.low), magnitude(limits.high)].filter((bound) => bound !== null);
  const fewest = isWholeNumber ? 0 : Math.max(0, significant - 1 - Math.floor(Math.log10(Math.abs(value))));
  for (let decimals = fewest; decimals <= DECIMALS_MAX; decimals++) {
    const rounded = Number(value.toFixed(decimals));
    if (bounds.every((bound) => Math.sign(rounded - bound) === Math.sign(value - bound))) return { ...quantity, value: String(rounded) };
  }
  return quantity;
}
