// The words of the page, by key, in the reader's language; and dates and numbers as people write them there.
//
//   t("sharing.until", { date: new Date() })        "until 24 December 2026"
//   t("records.count", { count: 3 })                a text with plural forms: { one: "…", other: "…" }

import de from "../texts/de.js";
import en from "../texts/en.js";

const TEXTS = { en: { ...en }, de: { ...de } };
const KEPT = "consilium.language";
/** Intl rounds to three decimals by default. A double holds 15 decimal digits exactly. */
const ALL_DIGITS = { maximumSignificantDigits: 15 };

/** Which languages there are, each by its own name. */
export const LANGUAGES = { en: "English", de: "Deutsch" };

/** The language as it is written where the reader is: "en-GB" has other dates than "en-US". */
export const locale = () => navigator.languages.find((one) => one.slice(0, 2) === chosen) ?? chosen;

/** Words of pages that are loaded later, in every language. @param {Record<string, Record<string, any>>} texts */
export function addTexts(texts) {
  for (const [code, more] of Object.entries(texts)) Object.assign(TEXTS[code], more);
}

const listeners = new Set();
let chosen = usual();

function usual() {
  const wanted = [read(), ...navigator.languages].map((one) => one?.slice(0, 2));
  return wanted.find((one) => one && one in TEXTS) ?? "en";
}

function read() {
  try {
    return localStorage.getItem(KEPT);
  } catch {
    return null; // a browser that keeps nothing
  }
}

/** The language that is shown. */
export const language = () => chosen;

/** @param {string} next one of LANGUAGES */
export function setLanguage(next) {
  chosen = next;
  try {
    localStorage.setItem(KEPT, next);
  } catch {
    // chosen for as long as the page is open
  }
  document.documentElement.lang = next;
  for (const heard of listeners) heard();
}
document.documentElement.lang = chosen;

/** Is called when the language changes. Returns what ends that. @param {() => void} heard */
export function onLanguage(heard) {
  listeners.add(heard);
  return () => listeners.delete(heard);
}

/**
 * A text by its key. `{name}` in it is replaced by that value: a Date as a day, a number as people write it.
 * @param {string} key @param {Record<string, string | number | Date>} [values] @returns {string}
 */
export function t(key, values = {}) {
  const found = TEXTS[chosen][key] ?? TEXTS.en[key];
  if (found === undefined) return key;
  const text = typeof found === "string" ? found : found[writer(Intl.PluralRules).select(Number(values.count))] ?? found.other;
  return text.replace(/\{(\w+)\}/g, (whole, name) => (name in values ? written(values[name]) : whole));
}

/** Whether there is such a text. @param {string} key */
export const has = (key) => key in TEXTS.en;

/**
 * A text about the reader, or about somebody for whom they speak, where it has other words then ("<key>.theirs").
 * @param {boolean} isOwn @param {string} key @param {Record<string, string | number | Date>} [values]
 */
export const about = (isOwn, key, values) => t(!isOwn && has(`${key}.theirs`) ? `${key}.theirs` : key, values);

function written(value) {
  if (value instanceof Date) return day(value);
  return typeof value === "number" ? number(value) : value;
}

// What writes them is made once: that takes longer than to use it a thousand times.
const writers = new Map();
function writer(kind, how) {
  const key = `${locale()} ${kind.name} ${JSON.stringify(how)}`;
  if (!writers.has(key)) writers.set(key, new kind(locale(), how));
  return writers.get(key);
}

/** @param {number} value @param {Intl.NumberFormatOptions} [how] @returns {string} */
export const number = (value, how = Number.isInteger(value) ? undefined : ALL_DIGITS) => writer(Intl.NumberFormat, how).format(value);

/** "24 December 2026" @param {Date | number} when @returns {string} */
export const day = (when) => writer(Intl.DateTimeFormat, { dateStyle: "long" }).format(when);

/** Formats a date as precisely as it was recorded: "2019", "May 2019" or "12 May 2019". @param {string} recorded @returns {string} */
export function recordedDay(recorded) {
  const [year, month, date] = recorded.slice(0, 10).split("-").map(Number);
  const noon = new Date(year, (month || 1) - 1, date || 1, 12);
  return date ? day(noon) : writer(Intl.DateTimeFormat, month ? { year: "numeric", month: "long" } : { year: "numeric" }).format(noon);
}

/** "24 December 2026 at 14:03" @param {Date | number} when @returns {string} */
export const moment = (when) => writer(Intl.DateTimeFormat, { dateStyle: "long", timeStyle: "short" }).format(when);

/** "Ada, Grace and Alan" @param {string[]} items */
export const listed = (items) => writer(Intl.ListFormat).format(items);

/** The same in pieces, of which those of type "element" are the items. @param {string[]} items @param {"conjunction" | "disjunction"} type */
export const parts = (items, type) => writer(Intl.ListFormat, { type }).formatToParts(items);
