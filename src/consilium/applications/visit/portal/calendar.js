// A visit for a calendar (RFC 5545), which reminds of it and has the link.

import { t } from "consilium-web/portal/parts/language.js";

/** Lines are folded: no reader has to take longer ones. */
const LINE_CHARS = 60;

const at = (ms) => new Date(ms).toISOString().replace(/[-:]|\.\d+/g, "");
const escaped = (text) => text.replace(/[\\;,]/g, "\\$&").replace(/\s+/g, " ");
const folded = (line) => line.replace(new RegExp(`.{${LINE_CHARS}}(?=.)`, "gu"), "$&\r\n ");

/** @param {{id: string, fromMs: number, untilMs: number, clinic: string, link: string, isInPerson?: boolean, place?: string}} visit */
export function calendarOf({ id, fromMs, untilMs, clinic, link, isInPerson = false, place = "" }) {
  const title = escaped(t(isInPerson ? "booking.calendar.inPerson" : "booking.calendar.title", { clinic }));
  const lines = ["BEGIN:VCALENDAR", "VERSION:2.0", "PRODID:-//Consilium//Portal//EN", "BEGIN:VEVENT", `UID:${id}@consilium`, `DTSTAMP:${at(Date.now())}`,
    `DTSTART:${at(fromMs)}`, `DTEND:${at(untilMs)}`, `SUMMARY:${title}`, `DESCRIPTION:${escaped(link)}`, `URL:${link}`, ...(place ? [`LOCATION:${escaped(place)}`] : []),
    "BEGIN:VALARM", "ACTION:DISPLAY", "TRIGGER:-PT15M", `DESCRIPTION:${title}`, "END:VALARM", "END:VEVENT", "END:VCALENDAR", ""];
  return new Blob([lines.map(folded).join("\r\n")], { type: "text/calendar" });
}
