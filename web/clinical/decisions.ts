// Reads a prescriber's decisions about medicines, such as a stop. `formats/clinical/decisions.py` follows the same rules.

import { DAY_MS } from "./calendar.ts";
import type { Described } from "./describe.ts";
import { distinct, list, lookup, object, objects, select, text, type Json } from "./elements.ts";
import { findExtensions } from "./facts.ts";
import { identifiersOf, type OrderLinks } from "./order-links.ts";
import { dateOf, hasCode } from "./reconcile.ts";
import { medicationKeys, substanceKey } from "./substance-names.ts";
import type { Context } from "./titles.ts";
import type { ClinicalDate, DecisionKind } from "./types.ts";

export const DECISION = "urn:consilium:medication-decision";
export const REVIEW = "urn:consilium:medication-review";
const STATUSES: Record<DecisionKind, string> = { stop: "stopped", pause: "on-hold", resume: "active", change: "active", confirm: "active" };
/** How long after its start in UTC a date ends in the last time zone. */
const DATE_SPAN_DAYS = { year: 367, month: 32, day: 1.5 };

/** Returns the kind of decision that a resource states. */
export function decisionOf(resource: Json): DecisionKind | undefined {
  const kind = text(objects(resource.extension).find(({ url }) => url === DECISION)?.valueCode);
  const isValid = resource.resourceType === "MedicationStatement" && lookup(STATUSES, kind) === text(resource.status);
  return isValid && !findExtensions(resource).modifiers.length ? kind as DecisionKind : undefined;
}

/** Returns whether a resource says that a clinician has reviewed the medication list. */
export const isReview = (resource: Json): boolean =>
  resource.resourceType === "List" && resource.status === "current" && select(resource, "extension.url").includes(REVIEW);

export const isReported = ({ entry }: Described): boolean => Boolean(entry.record.isPatientSupplied);

/** The decisions among a chart's confirmed records. A patient's own record is never a decision. */
export class Decisions<T extends Described> {
  readonly #context: Context;
  readonly #links: OrderLinks<T>;
  readonly #kinds = new Map<T, DecisionKind | undefined>();
  readonly #targets = new Map<T, Set<unknown>>();
  readonly #keys = new Map<T, string[]>();
  readonly #after = new Map<T, T[]>();

  constructor(context: Context, records: readonly T[], links: OrderLinks<T>) {
    this.#context = context;
    this.#links = links;
    for (const decision of records.filter((item) => !isReported(item) && decisionOf(item.resource)).toSorted((a, b) => this.#compare(b, a))) {
      this.#kinds.set(decision, decisionOf(decision.resource));
      this.#targets.set(decision, new Set(list(decision.resource.derivedFrom)
        .flatMap((reference) => [...identifiersOf(reference), context.references.resolve(decision.entry.record, reference)?.resource])));
    }
  }

  kind(record: T | undefined): DecisionKind | undefined {
    return record && this.#kinds.get(record);
  }

  /** Returns when a record was written. The own date of a statement is when the patient began to take the medicine. */
  assertedDate(record: T): ClinicalDate {
    return this.#context.calendar.date(record.resource.dateAsserted) ?? dateOf(record);
  }

  /** Returns what identifies a record's medicine. A decision also has the names of the records that it cites. */
  keys(record: T): string[] {
    let keys = this.#keys.get(record);
    if (!keys) {
      const names = this.kind(record) ? list(record.resource.derivedFrom).map((reference) => text(object(reference).display)) : [];
      this.#keys.set(record, keys = distinct([...medicationKeys(record), ...names.map(substanceKey)]));
    }
    return keys;
  }

  /** Returns whether a decision names a record in `derivedFrom`. Several medicines can share an identifier. */
  cites(decision: T, record: T): boolean {
    const targets = this.#targets.get(decision) ?? new Set();
    return targets.has(record.resource) || (identifiersOf(record.resource).some((identifier) => targets.has(identifier)) && this.#isAbout(decision, record));
  }

  /** Returns the decisions about a record's medicine that were made after it, newest first. */
  after(record: T): T[] {
    if (this.#kinds.size && !this.#after.has(record)) {
      const [keys, identifiers] = [this.#relatedKeys(record), identifiersOf(record.resource)];
      this.#after.set(record, [...this.#targets].filter(([decision, targets]) => decision !== record && (targets.has(record.resource)
        || (this.keys(decision).some((key) => keys.has(key)) && (identifiers.some((identifier) => targets.has(identifier)) || this.#precedes(record, decision)))))
        .map(([decision]) => decision));
    }
    return this.#after.get(record) ?? [];
  }

  /** Returns the newest decision that takes a record's place in the list. The record may be unconfirmed. */
  superseding(record: T): T | undefined {
    let isResumed = false;
    return this.after(record).find((decision) => {
      const kind = this.kind(decision);
      isResumed ||= kind === "resume";
      return kind === "stop" || kind === "change" || (kind === "pause" && !isResumed)
        || (kind === "resume" && hasCode(record, "on-hold")) || (kind === "confirm" && isReported(record));
    });
  }

  #isAbout(decision: T, record: T): boolean {
    const keys = this.#relatedKeys(record);
    return this.keys(decision).some((key) => keys.has(key));
  }

  #relatedKeys(record: T): Set<string> {
    return new Set([record, ...this.#links.ordersSince(record)].flatMap((related) => this.keys(related)));
  }

  #compare(first: T, second: T): number {
    return this.assertedDate(first).ms - this.assertedDate(second).ms || first.entry.record.recordedMs - second.entry.record.recordedMs;
  }

  /** Returns whether a record is older than a decision. If its date leaves that open, the ledger's order decides. */
  #precedes(record: T, decision: T): boolean {
    const { precision, iso } = this.assertedDate(record);
    if (precision === "time") return this.#compare(record, decision) < 0;
    const ageDays = (this.assertedDate(decision).ms - Date.parse(iso)) / DAY_MS;
    return (ageDays > -1 && record.entry.record.recordedMs <= decision.entry.record.recordedMs) || ageDays >= DATE_SPAN_DAYS[precision];
  }
}
