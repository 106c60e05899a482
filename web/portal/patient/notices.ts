// Turns ledger events into a patient's notices. A notice's text is `notices.<key>`.

import { upwards } from "../parts/purposes.js";

export const KINDS = ["access.decided", "access.notice", "consent.granted", "death.attested", "death.reversed", "death.vetoed", "disclosure.opened",
  "emergency.declared", "emergency.reviewed", "emergency.review_overdue", "erasure.requested", "mandate.issued", "records.completed", "recovery.proposed",
  "representation.appointed", "sharing.chosen", "takeover.completed", "treatment.attested", "writing.confirmed", "writing.hidden", "writing.unfounded"];

const HOUR_MS = 3_600_000;
const ACCESS = { href: "#/access", text: "access" };
const SHARING = { href: "#/sharing", text: "sharing" };
const RECORDS = { href: "#/records", text: "records" };

export interface LedgerEvent {
  cursor: string;
  kind: string;
  subjects: string[];
  timeMs: number;
  /** Each kind of event has only some of these fields. */
  data: Record<"author" | "basis" | "bundle" | "key" | "outcome" | "purpose" | "reader" | "representative" | "sender", string> &
    Record<"count" | "due_ms" | "not_after", number | bigint> & { automated?: boolean; institution: string | null; lines: DecisionLine[]; provisions: Provision[] } &
    Record<"copied" | "own", { decision: "agreed" | "refused" } | null>;
}

export interface Delivery {
  bundle: string;
  count: number;
  timeMs: number;
}

export interface Notice {
  cursor: string;
  timeMs: number;
  key: string;
  who: string | null;
  values: { date?: Date; untilMs?: number };
  isUrgent: boolean;
  link: { href: string; text: string } | null;
  /** The hidden delivery that the patient can restore. */
  hidden?: { author: string; bundle: string };
  request?: { parties: string[]; purpose: string };
  /** What one author added on one day. */
  deliveries?: Delivery[];
}

type Content = Partial<Notice> & { key: string };
type Provision = { effect: string; actors: string[] | null; purposes: string[] | null; compartments: string[] | null; conditional?: boolean };
type DecisionLine = { allow: boolean; basis: string; compartment: string; records: unknown };

/** Converts a cursor such as "12.3" to a number that orders events. */
export function positionOf(cursor: string): number {
  const [height = 0, index = 0] = cursor.split(".").map(Number);
  return height * 1e5 + index;
}

/** Returns the notices for the reader `self`, newest first. `events` are oldest first, and `general` is the patient's general compartment.
 * `deviceKey` is the signing key of the reader's wallet. */
export function noticesOf(events: LedgerEvent[], patient: string, self: string, general: string, deviceKey = ""): Notice[] {
  const readers = new Set<string>();
  const decisions = new Map(events.filter(({ kind }) => kind === "writing.confirmed" || kind === "writing.hidden")
    .map((event) => [`${event.data.author}/${event.data.bundle}`, event]));
  // A relative or guardian is also a subject of the events about another patient's consents and death.
  const relevant = events.filter(({ kind, subjects }) => subjects[0] === patient || !/^(consent|death|recovery|takeover)\./.test(kind));
  // An account claim ends all earlier appointments.
  const claimIndex = relevant.findLastIndex(({ kind }) => kind === "takeover.completed");
  const notices = relevant
    .filter(({ kind, subjects }, index) => index > claimIndex || subjects[0] !== patient || !/^(representation|takeover)\./.test(kind))
    .filter(({ kind, data }) => kind !== "access.decided" || ![patient, self].includes(data.reader))
    .flatMap((event): Notice[] => {
      const content = event.kind.startsWith("writing.") ? writingNotice(event, decisions)
        : event.kind === "recovery.proposed" ? proposalNotice(event, relevant[claimIndex], deviceKey, patient === self)
        : event.kind === "access.decided" ? accessNotice(event, readers, general, patient === self) : otherNotice(event, patient);
      const { cursor, timeMs, subjects: [, who = null] } = event;
      return content ? [{ cursor, timeMs, who, values: {}, isUrgent: false, link: null, ...content }] : [];
    });
  const grants = relevant.filter(({ kind }) => kind === "consent.granted");
  return merged(notices.reverse()).map((notice) => withAnswer(notice, grants, general));
}

/** Merges a reader's requests within an hour, and an institution's routine notices of one day, into the newest of them. */
function merged(notices: Notice[]): Notice[] {
  const newest = new Map<string, Notice>();
  return notices.filter((notice) => {
    const isRoutine = /^(written|supplied|treats|speaks)/.test(notice.key);
    if (!isRoutine && !/^(asked|blocked)/.test(notice.key)) return true;
    const id = [notice.key, notice.who, notice.link?.href, isRoutine && new Date(notice.timeMs).toDateString()].join(" ");
    const later = newest.get(id);
    if (later && (isRoutine || later.timeMs - notice.timeMs < HOUR_MS)) {
      later.deliveries?.push(...notice.deliveries ?? []);
      return false;
    }
    newest.set(id, notice);
    return true;
  });
}

/** A later consent or denial answers a request if it covers the requester, the purpose and the kind of records. The release of one letter does not. */
function withAnswer(notice: Notice, grants: LedgerEvent[], general: string): Notice {
  if (!notice.request) return notice;
  const { parties, purpose } = notice.request;
  const answers = ({ actors, purposes, compartments, conditional, effect }: Provision) => !(conditional && effect === "permit") && (actors ?? parties).some((actor) => parties.includes(actor)) &&
    (purposes ?? [purpose]).some((granted) => upwards(purpose).includes(granted)) &&
    (compartments?.some((compartment) => (compartment === general) === (notice.key === "asked")) ?? true);
  const answer = grants.filter(({ cursor }) => positionOf(cursor) > positionOf(notice.cursor)).map(({ data }) => data.provisions[0]).findLast(answers);
  return answer ? { ...notice, key: `answered.${answer.effect}`, link: SHARING } : notice;
}

/** A record without a known basis asks for a decision until there is one. The patient can undo hiding it. */
function writingNotice(event: LedgerEvent, decisions: Map<string, LedgerEvent>): Content | null {
  const decision = decisions.get(`${event.subjects[1]}/${event.data.bundle}`);
  if (event.kind === "writing.unfounded") return { key: "unfounded", link: decision ? null : { ...RECORDS, text: "review" } };
  return event.kind === "writing.hidden" && decision === event ? { key: "hidden", hidden: event.data } : null;
}

/** An enrolment begins with a proposed key, as a recovery does. Only someone else's key for a claimed account is an alarm. */
function proposalNotice({ cursor, data }: LedgerEvent, claim: LedgerEvent | undefined, deviceKey: string, isOwn: boolean): Content | null {
  if (claim && positionOf(cursor) < positionOf(claim.cursor)) {
    if (data.key !== claim.data.key) return { key: "recovery.past" };
    return isOwn ? { key: "welcome" } : null;
  }
  return data.key === deviceKey ? { key: "recovery.own" } : { key: "recovery", isUrgent: true };
}

function otherNotice({ kind, subjects, data, timeMs }: LedgerEvent, patient: string): Content | null {
  const lastDay = { date: new Date(Number(data.not_after) - 1) };
  switch (kind) {
    case "access.notice":
      return { key: data.basis === "break-glass" ? "opened" : "ordered", who: data.reader, isUrgent: data.basis === "break-glass", link: ACCESS };
    case "consent.granted": {
      const actors = data.provisions.flatMap((provision) => provision.actors ?? []);
      const grantor = subjects.find((subject) => subject !== patient && !actors.includes(subject));
      return grantor ? { key: "granted", who: grantor, link: SHARING } : null;
    }
    case "death.attested": return { key: kind, who: data.sender, isUrgent: true };
    case "death.reversed": case "death.vetoed": return { key: "death.cancelled", who: data.sender };
    case "emergency.declared": return { key: "emergency", values: { untilMs: Number(data.not_after) }, isUrgent: true, link: ACCESS };
    case "emergency.reviewed": return { key: `reviewed.${data.outcome}`, who: null, link: ACCESS };
    case "emergency.review_overdue": return { key: "overdue", who: null, isUrgent: true, link: ACCESS };
    case "disclosure.opened": return { key: "summaryOpened", who: data.institution, isUrgent: true, link: ACCESS };
    case "erasure.requested":
      return data.outcome === "pending" && subjects[0] === patient
        ? { key: "erasure", who: subjects[2], values: { date: new Date(Number(data.due_ms)) }, isUrgent: true, link: { href: "#/erase", text: "erase" } } : null;
    case "mandate.issued": return { key: "mandate", link: SHARING };
    case "records.completed":
      return { key: subjects[1] === patient ? "supplied" : "written", link: RECORDS, deliveries: [{ bundle: data.bundle, count: Number(data.count), timeMs }] };
    case "representation.appointed":
      return subjects[0] === patient ? { key: "speaks", who: data.representative, values: lastDay } : { key: "speaksFor", who: subjects[0], values: lastDay };
    case "sharing.chosen": {
      const choice = data.copied ?? data.own;
      // The holder only applies a copy, and the notice must not name the provider that recorded it.
      const key = `choice.${data.copied ? "copied." : ""}${choice?.decision ?? "removed"}`;
      return subjects[0] === patient && subjects[1] ? { key, who: subjects[1], link: SHARING } : null;
    }
    case "treatment.attested": return { key: "treats", values: lastDay, link: SHARING };
    default: return null;
  }
}

/** A refused read is in effect a request for a consent. A permitted read is news only the first time. */
function accessNotice({ data }: LedgerEvent, readers: Set<string>, general: string, isOwn: boolean): Content | null {
  const { reader, institution, purpose, lines } = data;
  // A gateway asks for sensitive categories when a sensitive test is ordered, and a representative must not learn of that order.
  if (!isOwn && data.automated && lines.every((line) => line.compartment !== general)) return null;
  const requester = institution ?? reader;
  const href = `#/sharing/allow/${requester}/${purpose}`;
  const isRefused = lines.every((line) => !line.allow);
  // A person's request for whole compartments says nothing about which records exist, so a representative may learn of it too.
  const asksForCategories = lines.some((line) => !line.allow && line.records === null && line.compartment !== general);
  const refusals = lines.filter((line) => !line.allow && (isOwn || line.compartment === general));
  if (refusals.length && refusals.every((line) => line.basis === "denied")) return { key: "blocked", who: reader, link: SHARING };
  const request = { parties: [reader, requester], purpose };
  if (asksForCategories || (isOwn && isRefused && lines.every((line) => line.compartment !== general))) {
    return { key: "asked.sensitive", who: reader, request, link: { href: `${href}/sensitive`, text: "allow" } };
  }
  if (isRefused) return { key: "asked", who: reader, request, link: { href, text: "allow" } };
  const isFirst = !readers.has(requester);
  readers.add(requester);
  const hasOwnNotice = lines.some((line) => line.basis === "break-glass" || line.basis === "legal-mandate");
  return isFirst && !hasOwnNotice ? { key: "first", who: reader, link: ACCESS } : null;
}
