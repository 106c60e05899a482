// Times of visits, in the reader's own zone and by its name: patient and clinician may live in different ones.

import { language } from "consilium-web/portal/parts/language.js";

export const MINUTE_MS = 60_000;
export const DAY_MS = 24 * 60 * MINUTE_MS;

const place = () => navigator.languages.find((one) => one.slice(0, 2) === language()) ?? language();
/** @param {number} ms @param {Intl.DateTimeFormatOptions} how */
const written = (ms, how) => new Intl.DateTimeFormat(place(), how).format(ms);

/** "14:30" @param {number} ms */
export const clock = (ms) => written(ms, { timeStyle: "short" });

/** "Thursday 24 December" @param {number} ms */
export const weekday = (ms) => written(ms, { weekday: "long", day: "numeric", month: "long" });

/** "Thursday 24 December at 14:30" @param {number} ms */
export const dayAndTime = (ms) => written(ms, { weekday: "long", day: "numeric", month: "long", hour: "2-digit", minute: "2-digit" });

/** "Central European Standard Time (Berlin)" as it is called at that moment. @param {number} ms */
export function zone(ms) {
  const named = new Intl.DateTimeFormat(place(), { timeZoneName: "long" }).formatToParts(ms).find((one) => one.type === "timeZoneName").value;
  const city = Intl.DateTimeFormat().resolvedOptions().timeZone.split("/").slice(1).at(-1)?.replaceAll("_", " ");
  return city ? `${named} (${city})` : named;
}

/** In the order of days, each with what begins on it here. @template {{fromMs: number}} T @param {T[]} all @returns {[number, T[]][]} */
export function byDay(all) {
  const days = new Map();
  for (const one of [...all].sort((a, b) => a.fromMs - b.fromMs)) {
    const day = new Date(one.fromMs).setHours(0, 0, 0, 0);
    days.set(day, [...(days.get(day) ?? []), one]);
  }
  return [...days];
}
