// The steps that all reconciled lists share: grouping records, building lines, and finding contradictions.
// `formats/clinical/reconcile.py` follows the same rules.

import { isBefore } from "./calendar.ts";
import { recordedName, type Formats } from "./datatypes.ts";
import type { Described } from "./describe.ts";
import { codes, codings, distinct, fold, groupBy, join, lookup, select, SNOMED, text } from "./elements.ts";
import { sortWarnings } from "./status.ts";
import { identityKeys } from "./titles.ts";
import type { ChartRecord, ClinicalDate, ListItem, ReconciledList, Warning } from "./types.ts";

const IPS_ABSENT = "http://hl7.org/fhir/uv/ips/CodeSystem/absent-unknown-uv-ips";
/** Codes that assert an absence, with the allergy category that they cover. "all" covers the whole list. */
const ABSENCES: Record<string, string> = {
  716186003: "all", 160244002: "all", 787481004: "all", 160245001: "all", 787482006: "all",
  409137002: "medication", 429625007: "food", 428607008: "environment", 716184000: "latex", 1003774007: "latex",
  "no-known-allergies": "all", "no-known-medications": "all", "no-known-problems": "all", "no-known-immunizations": "all", "no-known-devices": "all",
  "no-known-medication-allergies": "medication", "no-known-food-allergies": "food", "no-known-environmental-allergies": "environment",
};
/** The same statements as free text. The patterns match whole names, so "No known allergies except latex" remains an allergy. */
const ABSENCE_NAMES: [RegExp, string][] = [
  [/^(nka|none( known)?|no current problems or disability)\.?$/, "all"],
  [/^no (known )?(current |active |chronic )?(allerg(y|ies)|(home )?medications?|medicines|(medical |health )?problems?|diagnos[ei]s)( (indicated|known|reported))?\.?$/, "all"],
  [/^keine( (bekannten? )?(allergien?|medikation|medikamente|(vor)?erkrankungen|diagnosen))?( bekannt)?\.?$/, "all"],
  [/^(nkda|nkma|no (known )?(drug|medication|medicine) allerg(y|ies)|keine (bekannten? )?(arzneimittel|medikamenten)allergien?( bekannt)?)\.?$/, "medication"],
  [/^(nkfa|no (known )?food allerg(y|ies)|keine (bekannten? )?(nahrungs|lebens)mittelallergien?( bekannt)?)\.?$/, "food"],
  [/^no (known )?environmental allerg(y|ies)\.?$/, "environment"],
  [/^no (known )?latex allerg(y|ies)\.?$/, "latex"],
];
const NO_INFORMATION = /^(1287211007|1631000175102|no-\w+-info)$/;
/** Placeholders, and denials that are too narrow to contradict a list, such as "No cognitive impairment". */
const NO_INFORMATION_NAME = new RegExp(`^(${[
  "not on file|(patient )?not asked|keine angaben?",
  "no ([a-z]+ ){0,2}(data|information)( is)?( applicable| available)?( (about|on) [a-z]+)?",
  "no (allergies|medications|problems) (documented|recorded|on file)",
  "(allerg(y|ies)|medications?|problems?)( administ[a-z]+)? (excluded/)?not (available|documented|recorded)",
  "no (known )?((functional|cognitive) )?impairments?|no known (hospital )?discharge (diagnos[ei]s|medications)",
].join("|")})\\.?$`);
/** Systems put these words into any empty field, even if the record has a real code. */
const EMPTY_FIELD = /^(none|keine( angaben?)?|not on file|(patient )?not asked|no (data|information)( available)?)\.?$/;
const DENYING_NAME = /^(no|not|none|keine?|unknown|unbekannt)\b/;
const NULL_SYSTEM = /NullFlavor|data-absent-reason|absent-unknown/;
/** If the name of a coded absence has one of these words, the record also asserts something. */
const EXCEPTION = /\b(except|but|apart from|other than|außer|ausser)\b/;
/** These warnings stay on a line if any of its merged records has them. */
const CARRIED: Warning["code"][] = ["modifier", "incomplete", "high-risk"];

export const dateOf = ({ entry }: Described): ClinicalDate => entry.date ?? entry.recorded;
export const hasCode = ({ standing }: Described, ...wanted: string[]): boolean => standing.codes.some((code) => wanted.includes(code));
export const newestFirst = (a: Described, b: Described): number => b.entry.sortMs - a.entry.sortMs || b.entry.record.recordedMs - a.entry.record.recordedMs;

const standardCodes = ({ title }: Described) => codes(codings(title.concepts).filter(({ system }) => system === SNOMED || system === IPS_ABSENT));
/** Returns whether a record's code, dose or criticality states something, whatever its text says. */
const hasSubstance = ({ title, resource }: Described): boolean =>
  select(resource, "criticality")[0] === "high" || ["dosageInstruction.doseAndRate", "dosage.doseAndRate"].some((path) => select(resource, path).length)
  || (EMPTY_FIELD.test(fold(title.text))
    && codings(title.concepts).some(({ system, code, display }) => code && !NULL_SYSTEM.test(text(system)) && !DENYING_NAME.test(fold(text(display)))));
export const saysNothing = (item: Described): boolean =>
  standardCodes(item).some((code) => NO_INFORMATION.test(code))
  // A reaction to a substance about which there is no information still happened.
  || (NO_INFORMATION_NAME.test(fold(item.title.text)) && !select(item.resource, "reaction.manifestation").length && !hasSubstance(item));

/** Returns what a statement such as "No known allergy" covers, or "" for any other record. */
export function absenceScope(item: Described): string {
  const name = fold(recordedName(item.title.concepts[0]));
  if (EXCEPTION.test(name) || select(item.resource, "reaction.substance").length) return "";
  return standardCodes(item).map((code) => lookup(ABSENCES, code)).find(Boolean)
    ?? ABSENCE_NAMES.find(([pattern]) => pattern.test(name) && !hasSubstance(item))?.[1] ?? "";
}

/** Sets that can be joined (union-find). */
export class DisjointSets<T> {
  readonly #parents = new Map<T, T>();

  /** Returns the item that represents an item's set. */
  root(start: T): T {
    let item = start;
    for (let parent = this.#parents.get(item); parent !== undefined; parent = this.#parents.get(item)) {
      const grandparent = this.#parents.get(parent) ?? parent;
      this.#parents.set(item, grandparent);
      item = grandparent;
    }
    return item;
  }

  /** Joins the sets of two items, and returns whether they were separate. */
  join(first: T, second: T): boolean {
    const [firstRoot, secondRoot] = [this.root(first), this.root(second)];
    if (firstRoot !== secondRoot) this.#parents.set(firstRoot, secondRoot);
    return firstRoot !== secondRoot;
  }
}

/** Groups the records that share a code or a name, or that are a pair in `links`. It keeps their order. */
export function groupByIdentity<T extends Described>(items: T[], qualifier: (item: T) => string = () => "", links: readonly [T, T][] = [],
  keysOf: (item: T) => string[] = ({ title }) => identityKeys(title)): T[][] {
  const sets = new DisjointSets<T>();
  const lastWithKey = new Map<string, T>();
  for (const item of items) {
    for (const key of keysOf(item).map((identity) => `${qualifier(item)} ${identity}`)) {
      sets.join(item, lastWithKey.get(key) ?? item);
      lastWithKey.set(key, item);
    }
  }
  for (const [item, linked] of links) sets.join(item, linked);
  return [...groupBy(items, (item) => sets.root(item)).values()];
}

/** Builds a line that shows the first of `merged`. The title keeps every name, so that a shared code hides nothing. */
export function lineOf<R extends ChartRecord>(merged: Described<R>[], history: Described<R>[] = merged): ListItem<R> {
  const [{ entry }] = merged;
  // If a record has only a code, another record with that code can supply the name.
  const isNamed = ({ title }: Described) => title.concepts.some(recordedName);
  const named = merged.some(isNamed) ? merged : [...history.filter(isNamed).slice(0, 1), ...merged];
  const names = [...groupBy(named, (item) => fold(item.entry.title)).values()].map(([item]) => item.entry.title);
  const first = merged.reduce((oldest, item) => (item.entry.record.recordedMs <= oldest.entry.record.recordedMs ? item : oldest));
  // "On hold" must stay visible, but one source's "Not verified" must not weaken another source's diagnosis.
  const keepsStatus = entry.category === "medications" || entry.category === "immunizations";
  const carried = merged.flatMap((item) => item.entry.warnings.filter(({ code }) => CARRIED.includes(code) || (keepsStatus && code === "status")));
  return {
    key: first.entry.recordId,
    title: join(names, " / "),
    value: entry.value,
    date: dateOf(merged[0]),
    source: entry.source,
    sources: distinct([entry.source, ...history.map((item) => item.entry.source)]),
    warnings: sortWarnings([...entry.warnings, ...carried]),
    entry,
    entries: history.map((item) => item.entry),
  };
}

/** Builds the line of something that no longer applies. Only the newest record's warnings count. */
export const pastLine = <R extends ChartRecord>(group: Described<R>[]): ListItem<R> =>
  ({ ...lineOf(group), warnings: group[0].entry.warnings, isDenial: group.every((item) => hasCode(item, "refuted") || absenceScope(item) !== "") });

/** Collects the lines of one list. */
export class ListBuilder<R extends ChartRecord> {
  readonly list: ReconciledList<R> = { current: [], negated: [], past: [], unconfirmed: [], contradictions: [] };
  /** The confirmed, valid records that name something, newest first. */
  readonly records: Described<R>[];
  readonly #absences: Described<R>[];
  readonly #formats: Formats;

  constructor(formats: Formats, all: Described<R>[]) {
    const valid = all.filter((item) => !item.entry.voided && !saysNothing(item)).sort(newestFirst);
    const confirmed = valid.filter(({ entry }) => entry.confirmed);
    this.#formats = formats;
    this.list.unconfirmed = valid.filter(({ entry }) => !entry.confirmed).map((item) => lineOf([item]));
    this.records = confirmed.filter((item) => !absenceScope(item));
    this.#absences = confirmed.filter(absenceScope);
  }

  contradict(sentence: string, ...lines: ListItem<R>[]): void {
    if (!this.list.contradictions.includes(sentence)) this.list.contradictions.push(sentence);
    for (const line of lines) line.warnings = sortWarnings([...line.warnings, { code: "contradiction", severity: "warning", text: sentence }]);
  }

  /** Reports a record that denies what a line lists as current. */
  dispute(line: ListItem<R>, denial: Described<R>, date = dateOf(denial)): void {
    this.contradict(this.#formats.language.phrase("conflict.status", { title: line.title, date: date.day, status: denial.entry.status?.text ?? "" }), line);
  }

  /** Adds the statements of absence, and returns the list. `conflicts` says whether a statement contradicts a current line. */
  finish(conflicts: (statement: Described<R>, line: ListItem<R>) => boolean = (statement, line) => !isBefore(dateOf(statement), line.date)): ReconciledList<R> {
    for (const group of groupBy(this.#absences, absenceScope).values()) {
      const standing = group.filter((item) => !item.standing.ended && !hasCode(item, "refuted", "inactive", "resolved", "stopped"));
      if (!standing.length) {
        this.list.past.push(pastLine(group));
        continue;
      }
      const line = lineOf(standing, group);
      const titles = distinct(this.list.current.filter((current) => conflicts(standing[0], current)).map(({ title }) => title));
      if (titles.length) {
        this.contradict(this.#formats.language.phrase("conflict.absent", { date: line.date.day, statement: text(standing[0].entry.title), titles: join(titles) }), line);
      }
      this.list.negated.push(line);
    }
    return this.list;
  }
}
