// Merges a patient's logs into one list, with one entry for each opening of the chart, like
// client/operations/charts/openings.py. The list is for display only: the proofs belong to the logs.

import type { NamedCare, StaffRead } from "../export/members.ts";
import { day, t } from "../parts/language.js";
import type { Access } from "./access-lines.js";

/** A longer pause between two reads by one person begins a new opening. */
const PAUSE_MS_MAX = 10 * 60_000;
const DAY_MS = 86_400_000;
const NAME_LOOKUP = "name";
const REQUESTS = new Set(["read", "unread", "refused"]);

export interface Opening {
  kind: Access["kind"] | "viewed" | "lookup";
  who: string | null;
  purpose: string | null;
  timeMs: number;
  endMs: number;
  /** The roles' titles by their names. */
  roles: Record<string, string>;
  /** The number of records that custodians released, and the ids of those that the reader's own institution wrote. */
  released: number;
  ownRecords: string[];
  compartments: string[];
  refusedCompartments: string[];
  /** Where the institution says that data was read or refused: `chart`, `name` or an application's name. */
  sources: string[];
  refusedSources: string[];
  /** The ledger's reasons for allowing the reads. */
  bases: string[];
  /** The reasons that the reader stated in place of a treatment relationship. */
  reasons: string[];
  /** The bookings, visits, admissions, orders and referrals that explain the reads. */
  care: NamedCare[];
  emergency: { ground: string | null; second: string | null } | null;
  /** Whether a program made any request, and whether a person did. A read of the institution's own records states neither. */
  automated: boolean;
  manual: boolean;
  /** The number of name lookups that the entry groups, or else 1. */
  count: number;
}

export interface OwnReading {
  reader: string;
  purpose: string;
  readMs: number;
  records: string[];
}

export const recordCount = (opening: Opening): number => opening.released + opening.ownRecords.length;

/** Returns the key of the text that says how much of an opening a program requested, or "" if it requested nothing. */
export const automationKey = ({ automated, manual }: Opening): string => (!automated ? "" : manual ? "access.automated.partly" : "access.automated");

/** Returns the key of the text that introduces the refusals. One request can be refused although another for the same data was allowed. */
export function refusalKey({ compartments, refusedCompartments, sources, refusedSources }: Opening): string {
  const isAlsoAllowed = refusedCompartments.some((compartment) => compartments.includes(compartment))
    || refusedSources.some((source) => sources.includes(source));
  return isAlsoAllowed ? "access.withheld.separately" : "access.withheld";
}

/** Describes the care that explains the reads. A text names only the day, so two appointments on one day share one text. */
export const careTexts = ({ care }: Opening): string[] =>
  [...new Set(care.map(({ kind, start_ms: startMs }) => t(`access.care.${kind}`, { day: day(startMs) })))];

/** Returns the entries, newest first. One person's name lookups on one UTC day form one entry. */
export function openings(accesses: Access[], readings: OwnReading[], staffReads: StaffRead[]): Opening[] {
  const visible = accesses.filter(({ kind }) => kind !== "hidden").toReversed();
  const parts = [...visible.map(ledgerPart), ...readings.map(readingPart), ...staffReads.map(staffPart)];
  const merged: Opening[] = [];
  const latest = new Map<string, number>();
  for (const part of parts.toSorted((first, second) => first.timeMs - second.timeMs)) {
    const key = REQUESTS.has(part.kind) ? `${part.who}/${part.purpose}` : String(merged.length);
    const index = latest.get(key) ?? -1;
    const previous = merged[index];
    if (previous && part.timeMs - previous.endMs <= PAUSE_MS_MAX) merged[index] = joined(previous, part);
    else latest.set(key, merged.push(part) - 1);
  }
  const grouped = new Map<string | number, Opening>();
  for (const [index, opening] of merged.entries()) {
    const kind = kindOf(opening);
    const key = kind === "lookup" ? `${opening.who}/${opening.purpose}/${Math.floor(opening.timeMs / DAY_MS)}` : index;
    const first = grouped.get(key);
    grouped.set(key, first ? { ...first, endMs: opening.endMs, count: first.count + 1 } : { ...opening, kind });
  }
  return [...grouped.values()].toReversed();
}

function kindOf(opening: Opening): Opening["kind"] {
  const { kind, sources, bases, refusedCompartments, refusedSources } = opening;
  if (!REQUESTS.has(kind)) return kind;
  const hasOnlyName = sources.length === 1 && sources[0] === NAME_LOOKUP && recordCount(opening) <= 1;
  if (hasOnlyName && !bases.length && !refusedCompartments.length && !refusedSources.length) return "lookup";
  return recordCount(opening) ? "read" : sources.length ? "viewed" : bases.length ? "unread" : "refused";
}

const emptyPart = (who: string | null, purpose: string | null, timeMs: number): Opening => ({
  kind: "read", who, purpose, timeMs, endMs: timeMs, roles: {}, released: 0, ownRecords: [], compartments: [], refusedCompartments: [],
  sources: [], refusedSources: [], bases: [], reasons: [], care: [], emergency: null, automated: false, manual: false, count: 1,
});

function ledgerPart({ kind, who, purpose, timeMs, records, compartments, basis, ground, second, automated }: Access): Opening {
  const part = { ...emptyPart(who, purpose, Number(timeMs)), kind, automated, manual: !automated };
  if (kind === "refused" || kind === "barred") return { ...part, refusedCompartments: compartments };
  return { ...part, released: records, compartments, bases: basis ? [basis] : [], emergency: basis === "break-glass" ? { ground, second } : null };
}

const readingPart = ({ reader, purpose, readMs, records }: OwnReading): Opening =>
  ({ ...emptyPart(reader, purpose, Number(readMs)), ownRecords: records });

const staffPart = (read: StaffRead): Opening => ({
  ...emptyPart(read.reader, read.purpose, read.time_ms),
  roles: read.role ? { [read.role]: read.role_title } : {},
  sources: read.is_refused ? [] : [read.source],
  refusedSources: read.is_refused ? [read.source] : [],
  reasons: read.reason ? [read.reason] : [],
  care: read.care ? [read.care] : [],
  automated: read.is_automated,
  manual: !read.is_automated,
});

const union = (first: string[], second: string[]): string[] => [...new Set([...first, ...second])];

const joined = (opening: Opening, part: Opening): Opening => ({
  ...opening,
  endMs: part.endMs,
  roles: { ...opening.roles, ...part.roles },
  released: opening.released + part.released,
  ownRecords: union(opening.ownRecords, part.ownRecords),
  compartments: union(opening.compartments, part.compartments),
  refusedCompartments: union(opening.refusedCompartments, part.refusedCompartments),
  sources: union(opening.sources, part.sources),
  refusedSources: union(opening.refusedSources, part.refusedSources),
  bases: union(opening.bases, part.bases),
  reasons: union(opening.reasons, part.reasons),
  care: [...new Map([...opening.care, ...part.care].map((care) => [`${care.kind} ${care.start_ms}`, care])).values()],
  emergency: opening.emergency ?? part.emergency,
  automated: opening.automated || part.automated,
  manual: opening.manual || part.manual,
});
