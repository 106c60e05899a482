// What the patient's own chart already says, so that they do not have to type it.

import { object, objects, text } from "consilium-web/clinical/elements.ts";
import { walletSource } from "consilium-web/portal/records/wallet-source.ts";
import type { SourceRecord } from "consilium-web/portal/records/source.ts";

type PatientPage = Parameters<typeof walletSource>[0];

interface Demographics {
  name?: { use?: string; text?: string; given?: string[]; family?: string }[];
  telecom?: { system?: string; use?: string; value?: string }[];
  birthDate?: string;
}

/** Returns the records of one type, with the newest first. If the chart cannot be read, there are none. */
async function recordsOf(page: PatientPage, resourceType: string): Promise<SourceRecord[]> {
  const source = walletSource(page);
  await source.whenLoaded();
  return source.records.filter(({ resource }) => resource.resourceType === resourceType).toSorted((a, b) => b.recordedMs - a.recordedMs);
}

/** Returns the patient's name, birth date and telephone number. Each is empty if the chart lacks it. */
export async function knownDetails(page: PatientPage): Promise<{ name: string; born: string; contact: string }> {
  const patients = (await recordsOf(page, "Patient")).filter(({ confirmed }) => confirmed).map(({ resource }) => resource as Demographics);
  const names = patients.flatMap((patient) => (patient.name ?? []).filter(({ use }) => use !== "old" && use !== "maiden"));
  const { text: fullName = "", given = [], family = "" } = names.find(({ use }) => use === "official") ?? names[0] ?? {};
  const phone = patients.flatMap((patient) => patient.telecom ?? []).find(({ system, use }) => system === "phone" && use !== "old");
  return { name: fullName || [...given, family].join(" ").trim(), born: patients.find((patient) => patient.birthDate)?.birthDate ?? "", contact: phone?.value ?? "" };
}

export interface RecordedAppointment {
  clinic: string;
  /** It is Infinity if the record states no time, as on a waiting list. */
  fromMs: number;
  /** The requested day, such as "2027-01-14", if the record states no time of day. */
  day?: string;
  /** The UTC offset in which the author wrote the time, such as "-06:00". */
  timeZone?: string;
  /** It is "unconfirmed" if the record is not confirmed. */
  status: string;
  /** It is empty if the record is sensitive. */
  description: string;
  /** The record's identifiers, each as `system|value`. An identifier without a system has its author instead. */
  identifiers: string[];
}

/** The page's names for FHIR's appointment statuses, where they differ. */
const STATUSES: Record<string, string> = { fulfilled: "finished", noshow: "no-show", "checked-in": "arrived", proposed: "pending", waitlist: "pending" };

function appointmentOf({ source, confirmed, categories, resource }: SourceRecord): RecordedAppointment {
  const start = text(resource.start) || text(objects(resource.requestedPeriod)[0]?.start);
  const [service] = [...objects(resource.serviceType), object(resource.appointmentType)];
  const status = text(resource.status);
  return {
    clinic: source, fromMs: Date.parse(start) || Infinity, day: start.includes("T") ? undefined : start, timeZone: /T.*([+-]\d\d:\d\d)$/.exec(start)?.[1],
    status: confirmed || status === "entered-in-error" ? (STATUSES[status] ?? status) : "unconfirmed",
    description: categories.length ? "" : text(resource.description) || text(service?.text) || text(objects(service?.coding)[0]?.display),
    identifiers: objects(resource.identifier).filter(({ value }) => value).map(({ system, value }) => `${text(system) || source}|${text(value)}`),
  };
}

/**
 * Returns each appointment in the patient's chart once, and whether some may be missing.
 *
 * For example, a clinic may send one appointment both as HL7 v2 and as FHIR. The newest confirmed record then counts.
 */
export async function recordedAppointments(page: PatientPage): Promise<{ appointments: RecordedAppointment[]; isIncomplete: boolean }> {
  const records = (await recordsOf(page, "Appointment")).toSorted((a, b) => Number(b.confirmed) - Number(a.confirmed));
  const seenKeys = new Set<string>();
  const appointments = records.map(appointmentOf).filter(({ clinic, fromMs, status, description, identifiers }) => {
    if (status === "entered-in-error") return false;
    // The occurrences of a series can share an identifier, so a copy must also have the same time.
    const keys = [...identifiers, `${clinic} ${status} ${description}`].map((key) => `${fromMs} ${key}`);
    const isCopy = keys.some((key) => seenKeys.has(key));
    for (const key of keys) seenKeys.add(key);
    return !isCopy;
  });
  return { appointments, isIncomplete: Boolean(walletSource(page).failure) };
}
