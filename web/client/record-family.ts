// Defines what belongs to a record, and which parts each action takes. It is the twin of `client/operations/charts/family.py`, which explains the rules.

import type { Line } from "./chart.js";
import { isContent, listingId } from "./content-ids.ts";
import type { ChartLinks } from "./record-links.ts";

type Kind = "results" | "files" | "content" | "originals" | "specimens" | "copies";
type Rules = Record<Kind, "all" | "own" | "unshared" | "none">;
type Part = { kind: Kind; recordIds: string[]; isOwn: boolean };
export type Selection = Record<"taken" | "left" | "unread", string[]> & { shared: Record<string, string[]> };

export const PARTS_BY_ACTION = {
  erase: { results: "unshared", files: "unshared", content: "unshared", originals: "own", specimens: "unshared", copies: "all" },
  withhold: { results: "all", files: "all", content: "all", originals: "all", specimens: "all", copies: "all" },
  relabel: { results: "own", files: "own", content: "own", originals: "own", specimens: "own", copies: "none" },
  move: { results: "own", files: "own", content: "own", originals: "unshared", specimens: "unshared", copies: "none" },
  export: { results: "own", files: "own", content: "own", originals: "unshared", specimens: "own", copies: "none" },
  replace: { results: "none", files: "none", content: "unshared", originals: "none", specimens: "none", copies: "all" },
} satisfies Record<string, Rules>;
export type Action = keyof typeof PARTS_BY_ACTION;

const CONTEXT_TYPES = new Set("Coverage Device Encounter Location Medication Organization Patient Practitioner PractitionerRole RelatedPerson Specimen".split(" "));

function append<Value>(lists: Map<string, Value[]>, key: string, value: Value): void {
  if (!lists.get(key)?.push(value)) lists.set(key, [value]);
}

/** Some records with everything that belongs to them. Every list of ids is sorted, and has only living records. */
export class Family {
  readonly chart: ChartLinks;
  readonly versions: string[];
  readonly results: string[];
  readonly files: string[];
  readonly content: string[];
  readonly originals: string[];
  readonly shared: Selection["shared"];
  readonly isComplete: boolean;
  readonly #namedIds: Set<string>;
  readonly #unreadIds: Set<string>;
  readonly #parts = new Map<string, Part[]>();
  readonly #userIds = new Map<string, string[]>();
  readonly #leftovers: Part[];

  /** `leftoverIds` are known parts of erased records, whose own links are gone. */
  constructor(chart: ChartLinks, recordIds: string[], leftoverIds: string[] = []) {
    [this.chart, this.#namedIds, this.#unreadIds] = [chart, chart.versions(recordIds), new Set(chart.unreadIds())];
    for (const recordId of chart.links.keys()) this.#link(recordId);
    const unreadAuthors = new Set([...this.#unreadIds].map((id) => chart.line(id).author));
    const checkedIds = [...this.#namedIds].filter((id) => !unreadAuthors.has(chart.line(id).author));
    this.isComplete = checkedIds.length === this.#namedIds.size;
    const orphanIds = this.#orphanIds(checkedIds.filter((id) => !chart.livingIds.has(id) && !chart.links.has(id)).map(chart.line));
    this.#leftovers = this.#living([...orphanIds, ...leftoverIds]).filter((id) => id !== listingId(id)).map((id) => this.#leftover(id));
    const [memberIds, parts] = this.#reach(PARTS_BY_ACTION.withhold, new Set());
    const ofKind = (...kinds: Kind[]) => this.#idsOf(parts.filter((part) => kinds.includes(part.kind)));
    [this.versions, this.results, this.files, this.originals] = [this.#living(this.#namedIds), ofKind("results", "specimens"), ofKind("files"), ofKind("originals")];
    this.content = this.#living([...ofKind("content"), ...this.#listings(memberIds)]);
    this.shared = this.#sharers(parts, memberIds);
  }

  /** Returns what an action takes and leaves, the other records that share those parts, and the records that could not be read. */
  select(action: Action): Selection {
    const [rules, leftParts] = [PARTS_BY_ACTION[action], new Set<Part>()];
    for (;;) {
      const [takenIds, parts] = this.#reach(rules, leftParts);
      const newlyLeft = parts.filter((part) => !leftParts.has(part) && this.#isLeft(part, rules, takenIds));
      for (const part of newlyLeft) leftParts.add(part);
      if (newlyLeft.length) continue; // A part that is left may in turn need other parts.
      return {
        taken: this.#living([...takenIds, ...this.#listings(takenIds)]),
        left: this.#idsOf(parts).filter((id) => !takenIds.has(id)),
        shared: this.#sharers(parts, takenIds),
        unread: this.#living(takenIds).filter((id) => this.#hasUnknownParts(id)),
      };
    }
  }

  #link(recordId: string): void {
    const { chart } = this;
    const links = chart.links.get(recordId)!;
    const use = (kind: Kind | null, targetIds: string[]) => {
      const partIds = [...chart.versions(targetIds)];
      for (const partId of partIds) append(this.#userIds, partId, recordId);
      const isOwn = chart.byAuthorOf(recordId, chart.versions(partIds.slice(0, 1))).filter((id) => !this.#unreadIds.has(id)).length === partIds.length;
      if (kind && partIds.length) append(this.#parts, recordId, { kind: chart.typeOf(partIds[0]) === "Specimen" ? "specimens" : kind, recordIds: partIds, isOwn });
    };
    for (const name of links.results) use("results", chart.targets(recordId, name));
    for (const url of links.attachments) use("files", chart.files(recordId, url));
    for (const contentId of links.contentIds) use("content", chart.byAuthorOf(recordId, [contentId]));
    for (const url of links.mentions) use(null, chart.files(recordId, url, "Specimen"));
    for (const letterId of links.shortened ? chart.byAuthorOf(recordId, chart.targets(recordId, links.shortened)) : []) {
      append(this.#parts, letterId, { kind: "copies", recordIds: [...chart.versions([recordId])], isOwn: true });
    }
    const original: Part = { kind: "originals", recordIds: [...chart.versions([recordId])], isOwn: true };
    const uploadedIds = chart.uploadedWith(recordId);
    // The patient uploaded the card and its doses together.
    if (this.#namedIds.has(recordId)) for (const id of uploadedIds) append(this.#parts, recordId, { kind: "results", recordIds: [id], isOwn: true });
    for (const convertedId of chart.byAuthorOf(recordId, [...uploadedIds, ...links.converted.flatMap((name) => chart.targets(recordId, name))])) {
      // A specimen can be in several messages, so only a choice of the specimen itself takes them all.
      if (chart.typeOf(convertedId) !== "Specimen" || this.#namedIds.has(convertedId)) append(this.#parts, convertedId, original);
      if (!CONTEXT_TYPES.has(chart.typeOf(convertedId))) append(this.#userIds, recordId, convertedId);
    }
  }

  /** Returns what earlier erasures left of records whose own links are gone. */
  #orphanIds(erasedLines: Line[]): string[] {
    const { chart } = this;
    return [...chart.livingIds].filter((id) => {
      const { author, compartment, bundle, recordedMs } = chart.line(id);
      const hasErased = (matches: (erased: Line) => boolean) => erasedLines.some((erased) => erased.author === author && matches(erased));
      if (isContent(id)) return !this.#userIds.has(id) && hasErased((erased) => erased.compartment === compartment && recordedMs <= erased.recordedMs);
      return chart.links.get(id)?.converted.some((name) => !chart.targets(id, name).length) && hasErased((erased) => erased.bundle === bundle);
    });
  }

  #leftover(partId: string): Part {
    const kindByType: Record<string, Kind> = { Binary: "files", DocumentReference: "originals" };
    const kind = isContent(partId) ? "content" : kindByType[this.chart.typeOf(partId)] ?? "results";
    return { kind, recordIds: [...this.chart.versions([partId])], isOwn: !this.#unreadIds.has(partId) };
  }

  #reach(rules: Rules, leftParts: Set<Part>): [Set<string>, Part[]] {
    const [reachedIds, parts] = [new Set(this.#namedIds), new Set<Part>()];
    const visit = (part: Part) => {
      if (rules[part.kind] !== "none" && parts.add(part) && !leftParts.has(part)) for (const partId of part.recordIds) reachedIds.add(partId);
    };
    this.#leftovers.forEach(visit);
    for (const recordId of reachedIds) this.#parts.get(recordId)?.forEach(visit);
    return [reachedIds, [...parts]];
  }

  #isLeft(part: Part, rules: Rules, takenIds: Set<string>): boolean {
    if (rules[part.kind] === "all" || (rules[part.kind] === "own" && part.isOwn)) return false;
    if (!part.isOwn || Object.keys(this.#sharers([part], takenIds)).length) return true;
    // Other authors learn a file's id when it is anchored.
    const couldNeed = (unreadId: string) => part.recordIds.map(this.chart.line).some(({ author, recordedMs }) =>
      this.chart.line(unreadId).author === author || (part.kind === "files" && this.chart.line(unreadId).recordedMs >= recordedMs));
    return ["results", "files", "specimens"].includes(part.kind) && [...this.#unreadIds].some((id) => !takenIds.has(id) && couldNeed(id));
  }

  #sharers(parts: Part[], memberIds: Set<string>): Selection["shared"] {
    const sharers = this.#idsOf(parts).map((id) => [id, this.#living(this.#userIds.get(id) ?? []).filter((userId) => !memberIds.has(userId))] as const);
    return Object.fromEntries(sharers.filter(([, userIds]) => userIds.length));
  }

  #hasUnknownParts(recordId: string): boolean {
    const links = this.chart.links.get(recordId);
    if (!links) return this.#unreadIds.has(recordId);
    return [...links.attachments, ...links.results].some((name) => !this.chart.targets(recordId, name).length) && this.chart.byAuthorOf(recordId, this.#unreadIds).length > 0;
  }

  #living = (ids: Iterable<string>): string[] => [...new Set(ids)].filter((id) => this.chart.livingIds.has(id)).toSorted();
  #idsOf = (parts: Part[]): string[] => this.#living(parts.flatMap((part) => part.recordIds)).filter((id) => !this.#namedIds.has(id));
  #listings = (ids: Set<string>): string[] => [...ids].flatMap((id) => this.chart.byAuthorOf(id, [listingId(id)]));
}
