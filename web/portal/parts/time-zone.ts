// The portal shows times in the reader's zone. An appointment in person is the exception, and appears in the clinic's zone.

import { dateFormat } from "../../clinical/date-formats.ts";
import { locale } from "./language.js";

/** Returns the name of an IANA zone if the browser knows it. Otherwise it returns undefined, which stands for the reader's zone. */
export function knownZone(timeZone: string | undefined): string | undefined {
  try {
    return timeZone ? dateFormat("en", { timeZone }).resolvedOptions().timeZone : undefined;
  } catch {
    return undefined;
  }
}

/** Formats a time in a zone. If the reader's clock shows another time, it adds the zone: "14:30 (Chicago Time)". */
export function formatInZone(ms: number, options: Intl.DateTimeFormatOptions, zone?: string): string {
  const timeZone = knownZone(zone);
  const [text, readerText] = [timeZone, undefined].map((name) => dateFormat(locale(), { ...options, timeZone: name }).format(ms));
  if (text === readerText) return text;
  const parts = dateFormat(locale(), { timeZone, timeZoneName: "shortGeneric" }).formatToParts(ms);
  return `${text} (${parts.find((part) => part.type === "timeZoneName")?.value})`;
}

/** Returns a FHIR instant in this device's UTC offset at that moment, such as 2027-01-14T09:30:00+01:00. */
export function localInstant(date: Date): string {
  const offsetMinutes = -date.getTimezoneOffset();
  const clockTime = new Date(date.getTime() + offsetMinutes * 60_000).toISOString().slice(0, 19);
  return `${clockTime}${offsetMinutes < 0 ? "-" : "+"}${new Date(Math.abs(offsetMinutes) * 60_000).toISOString().slice(11, 16)}`;
}
