// Formats FHIR dates and times, and compares them with the present.
//
// Times appear in the reader's zone, and a date without a time never shifts. Only appointments, doses and results keep their offset.

import { dateFormat } from "./date-formats.ts";
import { text } from "./elements.ts";
import type { Language } from "./language.ts";
import type { ClinicalDate, DisplayOptions } from "./types.ts";

const DATE_TIME = /^(\d{4})(?:-(\d\d)(?:-(\d\d)(?:T([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d|60)(\.\d+)?)?(Z|[+-](?:0\d|1[0-4]):[0-5]\d)?)?)?)?$/;
const TIME = /^([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d|60)(?:\.\d+)?)?$/;
const MINUTE_MS = 60_000;
export const DAY_MS = 86_400_000;

const zoneText = (zone: string): string => `UTC${offsetMinutes(zone) ? zone.replace(/^([+-])0/, "$1").replace(":00", "") : ""}`;

function offsetMinutes(zone: string): number {
  const [, sign, hours = 0, minutes = 0] = /([+-])(\d\d):(\d\d)/.exec(zone) ?? [];
  return (sign === "-" ? -1 : 1) * (Number(hours) * 60 + Number(minutes));
}

export class Calendar {
  readonly nowMs: number;
  /** The reader's date, as "2026-12-24". */
  readonly today: string;
  readonly #language: Language;
  readonly #formats: Record<"month" | "day" | "clock" | "seconds" | "offset", Intl.DateTimeFormat>;
  readonly #parsed = new Map<string, ClinicalDate | null>();
  readonly #keepsOffsets: boolean;

  /** With `keepsOffsets`, a time that was recorded in another zone than the reader's or UTC stays in that zone, and names it. */
  constructor(language: Language, { timeZone, nowMs = Date.now() }: DisplayOptions, keepsOffsets = false) {
    const format = (options: Intl.DateTimeFormatOptions) => dateFormat(language.locale, { timeZone: "UTC", ...options });
    const hour = format({ hour: "numeric" }).resolvedOptions().hour12 ? "numeric" : "2-digit";
    [this.#language, this.#keepsOffsets] = [language, keepsOffsets];
    this.#formats = {
      month: format({ year: "numeric", month: "long" }),
      day: format({ dateStyle: "long" }),
      clock: format({ hour, minute: "2-digit" }),
      seconds: format({ hour, minute: "2-digit", second: "2-digit" }),
      offset: dateFormat("en", { timeZoneName: "longOffset", timeZone }),
    };
    this.nowMs = nowMs;
    this.today = new Date(nowMs + this.#readerOffset(nowMs) * MINUTE_MS).toISOString().slice(0, 10);
  }

  /** Returns a date, dateTime or instant, or null if the value is not one. */
  date(value: unknown): ClinicalDate | null {
    const iso = text(value);
    if (!this.#parsed.has(iso)) this.#parsed.set(iso, this.#parse(iso));
    return this.#parsed.get(iso) ?? null;
  }

  /** Formats a date or time in the zone in which it was written. A dose or a result must read as in its prescription or report. */
  asWritten(value: unknown): string | null {
    const [date, zone] = [this.date(value), DATE_TIME.exec(text(value))?.[8]];
    if (!date || !zone) return date?.text ?? null;
    const wallMs = date.ms + offsetMinutes(zone) * MINUTE_MS;
    return this.#language.phrase("dateTime", { day: this.#formats.day.format(wallMs), time: `${this.#formats.clock.format(wallMs)} ${zoneText(zone)}` });
  }

  instant(ms: number): ClinicalDate {
    return this.date(new Date(ms).toJSON()) ?? this.instant(0);
  }

  /** Formats a FHIR time, or returns "" if the value is not one. */
  timeOfDay(value: unknown): string {
    const [, hours, minutes, seconds = "00"] = TIME.exec(text(value)) ?? [];
    if (!hours) return "";
    return this.#formats[seconds === "00" ? "clock" : "seconds"].format(Date.UTC(2000, 0, 1, Number(hours), Number(minutes), Number(seconds)));
  }

  /** Returns whether all of a date lies in the past. A period that ends "2026-12" lasts through December. */
  hasPassed(date: ClinicalDate): boolean {
    return date.precision === "time" ? date.ms < this.nowMs : date.iso < this.today.slice(0, date.iso.length);
  }

  isFuture(date: ClinicalDate): boolean {
    return date.ms > this.nowMs;
  }

  #readerOffset(ms: number): number {
    return offsetMinutes(this.#formats.offset.format(ms));
  }

  #parse(iso: string): ClinicalDate | null {
    const [, year, month, date, hours, minutes = "00", seconds = "0", fraction = "", zone] = DATE_TIME.exec(iso) ?? [];
    const midnight = new Date(`${year}-${month ?? "01"}-${date ?? "01"}T00:00:00Z`);
    if (midnight.getUTCDate() !== Number(date ?? 1)) return null;
    const wallMs = midnight.getTime() + (Number(hours ?? 0) * 60 + Number(minutes)) * MINUTE_MS + Math.min(Number(seconds + fraction), 59.999) * 1000;
    const ms = Math.round(wallMs - (zone ? offsetMinutes(zone) : this.#readerOffset(wallMs)) * MINUTE_MS);
    if (!hours) {
      const precision = date ? "day" : month ? "month" : "year";
      const day = precision === "year" ? year : this.#formats[precision].format(wallMs);
      return { iso, ms, precision, text: day, day, time: "" };
    }
    const readerOffset = this.#readerOffset(ms);
    const offset = (this.#keepsOffsets && zone && offsetMinutes(zone)) || readerOffset;
    const shownMs = zone ? ms + offset * MINUTE_MS : wallMs;
    const zoneName = offset === readerOffset ? "" : ` (${zoneText(zone)})`;
    const [day, time] = [this.#formats.day.format(shownMs), this.#formats.clock.format(shownMs) + zoneName];
    return { iso, ms, precision: "time", text: this.#language.phrase("dateTime", { day, time }), day, time };
  }
}

/** Returns whether the first date is certainly earlier. If either has no time of day, only the parts that both have count. */
export function isBefore(first: ClinicalDate, second: ClinicalDate): boolean {
  if (first.precision === "time" && second.precision === "time") return first.ms < second.ms;
  const length = Math.min(first.iso.length, second.iso.length);
  return first.iso.slice(0, length) < second.iso.slice(0, length);
}
