// Which events a patient is told of, and in which words (`notices.<key>` of the texts).

import { upwards } from "../parts/purposes.js";

/** Of what patients are told here. */
export const KINDS = ["access.decided", "access.notice", "consent.granted", "death.attested", "death.reversed", "death.vetoed", "disclosure.opened", "emergency.declared", "emergency.reviewed",
  "emergency.review_overdue", "erasure.requested", "mandate.issued", "records.completed", "recovery.proposed", "representation.appointed",
  "takeover.completed", "treatment.attested", "writing.confirmed", "writing.hidden", "writing.unfounded"];

const HOUR_MS = 3_600_000;
const ACCESS = { href: "#/access", text: "access" };
const SHARING = { href: "#/sharing", text: "sharing" };

/**
 * @typedef {{cursor: string, timeMs: number, key: string, who: string | null, values: Record<string, any>, isUrgent: boolean,
 *   link: {href: string, text: string} | null, hidden?: {author: string, bundle: string}, request?: {parties: string[], purpose: string}}} Notice
 */

/** The place of an event on the chain, to compare. @param {string} cursor height and number, "12.3" */
export function place(cursor) {
  const [height = 0, number = 0] = cursor.split(".").map(Number);
  return height * 1e5 + number;
}

/**
 * Newest first.
 * @param {any[]} events oldest first @param {string} patient @param {string} self who looks: what they did is no news to them
 * @param {string} general the patient's general compartment
 * @returns {Notice[]}
 */
export function noticesOf(events, patient, self, general) {
  const readers = new Set();
  const decisions = events.filter(({ kind }) => kind === "writing.confirmed" || kind === "writing.hidden");
  const latest = new Map(decisions.map((event) => [`${event.data.author}/${event.data.bundle}`, event]));
  // A relative or guardian is also a subject of the events about another patient's consents and death.
  const concerning = events.filter(({ kind, subjects }) => subjects[0] === patient || !/^(consent|death|recovery|takeover)\./.test(kind));
  // An account claim ends all earlier appointments.
  const claimedAt = concerning.findLastIndex(({ kind }) => kind === "takeover.completed");
  const own = concerning.filter(({ kind, subjects }, at) => at > claimedAt || subjects[0] !== patient || !/^(representation|takeover)\./.test(kind));
  const others = own.filter(({ kind, data }) => kind !== "access.decided" || ![patient, self].includes(data.reader));
  const told = others.flatMap((event) => {
    const found = event.kind.startsWith("writing.") ? written(event, latest)
      : event.kind === "access.decided" ? decided(event.data, readers, general, patient === self) : toldOf(event, patient);
    const { cursor, timeMs, subjects: [, who = null] } = event;
    return found ? [{ cursor, timeMs, who, values: {}, isUrgent: false, link: null, ...found }] : [];
  }).reverse();
  // Whoever asks again and again within the hour is told of once.
  const distinct = told.filter((one, at) => !/^(asked|blocked)/.test(one.key) || !told.slice(0, at).some((later) =>
    later.key === one.key && later.who === one.who && later.link.href === one.link.href && later.timeMs - one.timeMs < HOUR_MS));
  const grants = concerning.filter(({ kind }) => kind === "consent.granted");
  return distinct.map((notice) => ("request" in notice ? withAnswer(notice, grants, general) : notice));
}

// A later consent or denial answers a request if it covers the requester, the purpose and the kind of records.
function withAnswer(notice, grants, general) {
  const { parties, purpose } = notice.request;
  const coversRecords = (compartments) => compartments === null ||
    compartments.some((compartment) => (compartment === general) === (notice.key === "asked"));
  const answers = ({ actors, purposes, compartments }) => (actors ?? parties).some((actor) => parties.includes(actor)) &&
    (purposes ?? [purpose]).some((granted) => upwards(purpose).includes(granted)) && coversRecords(compartments);
  const answer = grants.filter(({ cursor }) => place(cursor) > place(notice.cursor)).map(({ data }) => data.provisions[0]).findLast(answers);
  return answer ? { ...notice, key: `answered.${answer.effect}`, link: SHARING } : notice;
}

// A record without a known reason asks for a decision until there is one. Hiding it can be undone.
function written(event, latest) {
  const decision = latest.get(`${event.subjects[1]}/${event.data.bundle}`);
  if (event.kind === "writing.unfounded") return { key: "unfounded", link: decision ? null : { href: "#/records", text: "review" } };
  return event.kind === "writing.hidden" && decision === event ? { key: "hidden", hidden: event.data } : null;
}

function toldOf({ kind, subjects, data }, patient) {
  if (kind === "access.notice") {
    const isGlass = data.basis === "break-glass";
    return { key: isGlass ? "opened" : "ordered", who: data.reader, isUrgent: isGlass, link: ACCESS };
  }
  if (kind === "consent.granted") {
    const actors = data.provisions.flatMap((one) => one.actors ?? []);
    const [giver] = subjects.filter((one) => one !== patient && !actors.includes(one));
    return giver && { key: "granted", who: giver, link: SHARING };
  }
  if (kind === "death.attested") return { key: kind, who: data.sender, isUrgent: true };
  if (kind.startsWith("death.")) return { key: "death.cancelled", who: data.sender };
  if (kind === "emergency.declared") {
    return { key: "emergency", values: { untilMs: Number(data.not_after) }, isUrgent: true, link: ACCESS };
  }
  if (kind === "emergency.reviewed") return { key: `reviewed.${data.outcome}`, who: null, link: ACCESS };
  if (kind === "emergency.review_overdue") return { key: "overdue", who: null, isUrgent: true, link: ACCESS };
  if (kind === "disclosure.opened") return { key: "summary", who: data.institution, isUrgent: true, link: ACCESS };
  if (kind === "erasure.requested") {
    const canObject = data.outcome === "pending" && subjects[0] === patient;
    return canObject ? { key: "erasure", who: subjects[2], values: { date: new Date(Number(data.due_ms)) }, isUrgent: true, link: { href: "#/erase", text: "erase" } } : null;
  }
  if (kind === "mandate.issued") return { key: "mandate", link: SHARING };
  if (kind === "records.completed") return { key: subjects[1] === patient ? "supplied" : "written", values: { count: data.count } };
  if (kind === "recovery.proposed") return { key: "recovery", isUrgent: true };
  const lastDay = { date: new Date(Number(data.not_after) - 1) };
  if (kind === "representation.appointed") return { key: "speaks", who: data.representative, values: lastDay };
  return { key: "treats", values: lastDay, link: SHARING };
}

// Who is refused asks for a consent, in effect. Who is let in is news the first time; what the notices above tell is not told twice.
function decided({ reader, institution, purpose, lines }, readers, general, isOwn) {
  const from = institution ?? reader;
  const href = `#/sharing/allow/${from}/${purpose}`;
  const isRefused = lines.every((one) => !one.allow);
  // A request for whole compartments says nothing about which records exist, so a representative may learn of it too.
  const asksForCategories = lines.some((one) => !one.allow && one.records === null && one.compartment !== general);
  const refusals = lines.filter((line) => !line.allow && (isOwn || line.compartment === general));
  if (refusals.length && refusals.every((line) => line.basis === "denied")) {
    return { key: isOwn ? "blocked" : "blocked.theirs", who: reader, link: SHARING };
  }
  const request = { parties: [reader, from], purpose };
  if (asksForCategories || (isOwn && isRefused && lines.every((one) => one.compartment !== general))) {
    return { key: "asked.sensitive", who: reader, request, link: { href: `${href}/sensitive`, text: "allow" } };
  }
  if (isRefused) return { key: "asked", who: reader, request, link: { href, text: "allow" } };
  const isFirst = !readers.has(from);
  readers.add(from);
  const isTold = lines.some((one) => one.basis === "break-glass" || one.basis === "legal-mandate");
  return isFirst && !isTold ? { key: "first", who: reader, link: ACCESS } : null;
}
