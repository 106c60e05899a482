// What the versions of a trial say together: the same facts as `facts.py` gives, from the same documents. `facts.py` says why each
// rule is so, and a test holds the two against each other.
//
// A day is its number since 1970; a date means a span of them, for a month may stand without its day.

import { canonical, filled } from "./partial.ts";

const DAY_MS = 86_400_000;
const DATE = /^(\d{4})(?:-(\d{2})(?:-(\d{2}))?)?(?:T[\d:.Z+-]*)?$/;
const YEARS = [1900, 2200];
/** White space, as Python has it. */
const SPACE = /[\t-\r\x1c-\x20\x85\xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000]+/;
const PHASES = {
  ACTIVE_NOT_RECRUITING: "after recruiting",
  COMPLETED: "after completion",
  ENROLLING_BY_INVITATION: "while recruiting",
  NOT_YET_RECRUITING: "before the start",
  RECRUITING: "while recruiting",
  SUSPENDED: "while recruiting",
  TERMINATED: "after completion",
  WITHDRAWN: "nobody enrolled",
};
const PARTS = {
  armsInterventionsModule: "treatments",
  conditionsModule: "conditions",
  contactsLocationsModule: "places",
  descriptionModule: "description",
  designModule: "design",
  eligibilityModule: "who may take part",
  identificationModule: "names and numbers",
  ipdSharingStatementModule: "sharing of data",
  oversightModule: "oversight",
  sponsorCollaboratorsModule: "sponsors",
};

/**
 * @typedef {{first: number, last: number}} Span
 * @typedef {{measure?: string, timeFrame?: string, description?: string}} Outcome
 * @typedef {{version: number, saidMs: number, registration: Record<string, any>}} Heard a registration, as it was published
 */

const words = (text) => text.split(SPACE).filter(Boolean);
const line = (text) => words(text).join(" ");
const same = (one, other) => line(one ?? "").toLowerCase() === line(other ?? "").toLowerCase();
const status = (registration) => registration.protocolSection?.statusModule ?? {};
const dated = (registration, member) => status(registration)[member]?.date ?? "";
const enrolled = (registration) => registration.protocolSection?.designModule?.enrollmentInfo ?? {};
const outcomes = (registration, kind) => registration.protocolSection?.outcomesModule?.[kind] ?? [];

/** What a date means; null where it is none. @param {string | undefined} text @returns {Span | null} */
export function span(text) {
  const [, year, month, day] = DATE.exec(text ?? "") ?? [];
  if (!year || Number(year) < YEARS[0] || Number(year) > YEARS[1]) return null;
  const number = (m, d) => Date.UTC(Number(year), m, d) / DAY_MS;
  if (!month) return { first: number(0, 1), last: number(11, 31) };
  const [m, d] = [Number(month) - 1, Number(day)];
  const last = number(m + 1, 0);
  if (m < 0 || m > 11 || (day && (d < 1 || number(m, d) > last))) return null;
  return day ? { first: number(m, d), last: number(m, d) } : { first: number(m, 1), last };
}

const iso = (day) => new Date(day * DAY_MS).toISOString().slice(0, 10);
const written = ({ first, last }) => (first === last ? iso(first) : iso(first).slice(0, 7));
const dayOf = (ms) => Math.floor(ms / DAY_MS);

/** @param {Span | null} one @param {Span | null} other @returns {[string, number | null]} */
function compare(one, other) {
  if (!one || !other) return ["cannot tell", null];
  if (one.last <= other.first) return ["before", one.last - other.first];
  if (one.first > other.last) return ["after", one.first - other.last];
  return ["cannot tell", null];
}

/** Whether everybody can check its days at the registry. @param {Record<string, any>} registration */
export const isOnRecord = (registration) => /^NCT\d{8}$/.test(registration.protocolSection?.identificationModule?.nctId ?? "");

/** Of which day a version is, by its registry's word. @param {Heard} heard @returns {Span} */
function dayOfVersion({ saidMs, registration }) {
  const said = dayOf(saidMs);
  const own = isOnRecord(registration) ? span(status(registration).lastUpdateSubmitDate) : null;
  return own && own.first <= said ? own : { first: said, last: said };
}

/** By the days that they are of. @param {Heard[]} said */
export function inOrder(said) {
  const ordered = said.toSorted((one, other) => dayOfVersion(one).first - dayOfVersion(other).first || one.version - other.version);
  for (let at = 1; at < ordered.length; at++) ordered[at] = completed(ordered[at], ordered[at - 1]);
  return ordered;
}

/** Completes a partial version from another one. @param {Heard} one @param {Heard} other @returns {Heard} */
const completed = (one, other) => ({ ...one, registration: filled(one.registration, other.registration) });

/** Compares the registration date with the start. @param {Record<string, any>} registration @param {Span} here */
function registered(registration, here) {
  const submitted = isOnRecord(registration) && span(status(registration).studyFirstSubmitDate);
  if (submitted || !isOnRecord(registration) || registration.isPartial !== true) return timing(registration, submitted || here);
  const found = timing(registration, span(dated(registration, "studyFirstPostDateStruct")) ?? here);
  return found.verdict === "after" ? { verdict: "cannot tell", day: found.day, days: null } : found;
}

/** All facts about a trial, with the members that `consilium register show --json` has. @param {Heard[]} said at least one */
export function facts(said) {
  const ordered = inOrder(said);
  const { version, registration } = ordered[ordered.length - 1];
  const entered = dayOf(Math.min(...said.map((one) => one.saidMs)));
  const here = { first: entered, last: entered };
  const pairs = ordered.slice(1).map((after, at) => /** @type {[Heard, Heard]} */ ([completed(ordered[at], after), after]));
  return {
    current: version,
    registered: registered(registration, here),
    entered: timing(registration, here),
    steps: pairs.map(([before, after]) => step(before, after)),
    outcome_changes: pairs.flatMap(([before, after]) => outcomeChange(before, after)),
    papers: (registration.documentSection?.largeDocumentModule?.largeDocs ?? []).map((one) => paper(registration, one)),
  };
}

/** Where a day lies beside the start. @param {Record<string, any>} registration @param {Span} day */
export function timing(registration, day) {
  if (isEmpty(registration)) return { verdict: "nobody enrolled", day: written(day), days: null };
  const { overallStatus, startDateStruct } = status(registration);
  const [order, days] = compare(day, span(startDateStruct?.date));
  const hasBegun = startDateStruct?.type !== "ESTIMATED" && overallStatus !== "NOT_YET_RECRUITING";
  if (order === "after" && !hasBegun) return { verdict: "cannot tell", day: written(day), days: null };
  return { verdict: order, day: written(day), days };
}

const isEmpty = (registration) => status(registration).overallStatus === "WITHDRAWN"
  || (enrolled(registration).count === 0 && enrolled(registration).type === "ACTUAL");

const phase = (registration, day) =>
  isEmpty(registration) ? "nobody enrolled" : PHASES[status(registration).overallStatus] ?? byDates(registration, day);

/** @param {Record<string, any>} registration @param {Span} day */
function byDates(registration, day) {
  if (compare(day, span(dated(registration, "primaryCompletionDateStruct")))[0] === "after") return "after completion";
  const [order] = compare(day, span(dated(registration, "startDateStruct")));
  return order === "cannot tell" ? order : `${order} the start`;
}

function paper(registration, { hasProtocol, hasSap, hasIcf, label = "", date = "" }) {
  const day = span(date);
  const named = [hasProtocol && "protocol", hasSap && "analysis plan", hasIcf && "consent form"].filter(Boolean);
  return { paper: named.join(" with ") || label, day: date, phase: day ? byDates(registration, day) : "cannot tell" };
}

// --- from version to version ----------------------------------------------------------------------------------------------

/** What a version has otherwise than another. @param {Heard} before @param {Heard} after */
export function step(before, after) {
  const [old, now] = [before.registration, after.registration];
  const fields = {
    status: (one) => status(one).overallStatus,
    "start date": (one) => dated(one, "startDateStruct"),
    enrolment: (one) => enrolled(one).count,
    "primary completion": (one) => dated(one, "primaryCompletionDateStruct"),
    "first registered": (one) => status(one).studyFirstSubmitDate,
  };
  const known = (value) => (value === undefined || value === "" ? null : value);
  const changes = Object.entries(fields)
    .map(([what, of]) => ({ what, was: known(of(old)), now: known(of(now)), gone: [], come: [] }))
    .filter((one) => one.was !== one.now);
  for (const [what, kind] of [["primary outcomes", "primaryOutcomes"], ["secondary outcomes", "secondaryOutcomes"]]) {
    const [was, is] = [old, now].map((one) => outcomes(one, kind).map(textOf));
    const [gone, come] = apart(was, is);
    if (gone.length || come.length) changes.push({ what, was: was.length, now: is.length, gone, come });
  }
  const also = Object.entries(PARTS).filter(([module]) => bare(old, module) !== bare(now, module)).map(([, name]) => name);
  return { version: after.version, follows: before.version, day: written(dayOfVersion(after)), changes, also };
}

function outcomeChange(before, after) {
  const [old, now] = [before, after].map((one) => outcomes(one.registration, "primaryOutcomes"));
  const [was, is] = apart(old.map(textOf), now.map(textOf));
  if (!was.length && !is.length) return [];
  const day = dayOfVersion(after);
  const kind = kinds(before.registration, after.registration).join(", ");
  return [{ version: after.version, day: written(day), phase: phase(after.registration, day), kind, was, now: is }];
}

/** What one list has and the other has not, each as often as it is there. @param {string[]} old @param {string[]} now */
function apart(old, now) {
  const [gone, come] = [[...old], [...now]];
  for (const one of old) {
    const at = come.indexOf(one);
    if (at >= 0) {
      come.splice(at, 1);
      gone.splice(gone.indexOf(one), 1);
    }
  }
  return [gone, come];
}

/** What happened to primary outcomes, as far as their text tells. */
function kinds(before, after) {
  const found = [];
  const [old, now] = [before, after].map((one) => outcomes(one, "primaryOutcomes"));
  const missing = (some, others) => some.filter((one) => !others.some((other) => textOf(other) === textOf(one)));
  let [gone, come] = [missing(old, now), missing(now, old)];
  const moved = (some, others, kind) => {
    const stays = some.filter((one) => !others.some((other) => same(one.measure, other.measure)));
    if (stays.length < some.length) found.push(kind);
    return stays;
  };
  gone = moved(gone, outcomes(after, "secondaryOutcomes"), "primary to secondary");
  come = moved(come, outcomes(before, "secondaryOutcomes"), "secondary to primary");
  const isTiming = (one, other) => same(one.measure, other.measure);
  const alike = {
    description: (one, other) => isTiming(one, other) && same(one.timeFrame, other.timeFrame),
    timing: isTiming,
    wording: isWording,
  };
  for (const [kind, isPair] of Object.entries(alike)) {
    const pairs = gone.flatMap((one) => come.filter((other) => isPair(one, other)).map((other) => [one, other]));
    if (pairs.length) found.push(kind);
    gone = gone.filter((one) => !pairs.some(([each]) => each === one));
    come = come.filter((one) => !pairs.some(([, each]) => each === one));
  }
  return [...found, ...(come.length ? ["new primary"] : []), ...(gone.length ? ["primary omitted"] : [])];
}

/** Whether more than half of their words are the same. @param {Outcome} one @param {Outcome} other */
function isWording(one, other) {
  const [old, now] = [one, other].map(({ measure = "" }) => new Set(words(measure.toLowerCase())));
  return 2 * [...old].filter((word) => now.has(word)).length > Math.max(old.size, now.size);
}

/** What is measured, and when. @param {Outcome} outcome */
export const nameOf = ({ measure = "", timeFrame = "" }) => `${line(measure)}${line(timeFrame) && ` [${line(timeFrame)}]`}`;

/** All that is said of an outcome, in a line. @param {Outcome} outcome */
const textOf = (outcome) => `${nameOf(outcome)}${line(outcome.description ?? "") && `: ${line(outcome.description)}`}`;

/** A part of a registration, however its lines were broken. */
function bare(registration, module) {
  const { enrollmentInfo, ...part } = registration.protocolSection?.[module] ?? {};
  return line(canonical(part).replaceAll("\\n", " "));
}
