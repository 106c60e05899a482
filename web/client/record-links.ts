// What each record names as its parts, and which records those names mean. It is the twin of `client/operations/charts/record_links.py`.

import type { Line } from "./chart.js";
import { contentIdsIn, isPart, listingId } from "./content-ids.ts";
import { ORIGINAL_TITLE } from "./originals.ts";

const SHORTENED_FROM = "urn:consilium:shortened-from";
const LETTER_NAME = /^(Composition|DocumentReference)\/[0-9a-f]{32}$/;
const FILE_URL = /^(urn:(uuid|oid):.+|(.*\/)?Binary\/(?![0-9a-f]{32}\.)[^/]+)$/;
const SPECIMEN_URL = /^(.*\/)?Specimen\/[^/]+$/;
const NARRATIVE_URL = /(?<=(?:src|href)=["'])[^"']+/g;
const MEMBER_ELEMENTS = new Map([
  ["DiagnosticReport", ["result", "media", "specimen"]], ["Observation", ["hasMember", "specimen"]], ["ServiceRequest", ["specimen"]], ["Specimen", ["parent"]],
]);

export type Header = Record<"resource_type" | "resource_id" | "full_url", string>;
export type Links = { header: Header; shortened?: string } & Record<"attachments" | "mentions" | "results" | "converted" | "contentIds", string[]>;

/** Returns the strings that these keys have anywhere in a JSON value. */
function texts(value: unknown, ...keys: string[]): string[] {
  const [found, unvisited] = [[] as string[], [value]];
  while (unvisited.length) {
    const element = unvisited.pop();
    for (const [key, member] of element && typeof element === "object" ? Object.entries(element) : []) {
      if (typeof member !== "string") unvisited.push(member);
      else if (keys.includes(key)) found.push(member);
    }
  }
  return found;
}

function resourceIn(text: string): Record<string, unknown> {
  try {
    const value = JSON.parse(text);
    return (value.resourceType === undefined && value.listing) || value;
  } catch {
    return {}; // A file that is not JSON refers to no other record.
  }
}

const unversioned = (urls: string[]): string[] => urls.map((url) => url.split("/_history")[0]);
const fileUrls = (urls: string[]): string[] => unversioned(urls).filter((url) => FILE_URL.test(url));

/** Returns the name of the letter of which a resource is a shortened copy. */
function originalOf({ resourceType, extension }: Record<string, unknown>): string | undefined {
  const extensions: ({ url?: string; valueUri?: string } | null)[] = resourceType === "DocumentReference" && Array.isArray(extension) ? extension : [];
  return extensions.find((candidate) => candidate?.url === SHORTENED_FROM && LETTER_NAME.test(candidate.valueUri ?? ""))?.valueUri;
}

/** Returns the links of a record, from its own text or from that of its listing. */
export function linksOf(header: Header, text: string): Links {
  const [type, resource] = [header.resource_type.replace(/^ListingOf/, ""), resourceIn(text)];
  const urls = [...texts(resource, "reference", "valueUri", "valueUrl"), ...(texts(resource, "div").join("").match(NARRATIVE_URL) ?? [])];
  const isOriginal = type === "DocumentReference" && texts(resource.content, "title").includes(ORIGINAL_TITLE);
  const members = MEMBER_ELEMENTS.get(type)?.map((name) => resource[name]);
  return {
    header: { ...header, resource_type: type },
    attachments: fileUrls(texts(resource, "url")),
    mentions: isOriginal || ["AuditEvent", "Provenance"].includes(type) ? [] : unversioned(urls).filter((url) => FILE_URL.test(url) || SPECIMEN_URL.test(url)),
    results: unversioned(texts(members, "reference")),
    converted: isOriginal ? unversioned(texts(resource.context, "reference")) : [],
    contentIds: contentIdsIn(text),
    shortened: originalOf(resource),
  };
}

/** A chart's records, including erased ones, and the links of those that have been read. */
export class ChartLinks {
  readonly lines: Map<string, Line>;
  readonly livingIds: Set<string>;
  readonly links = new Map<string, Links>();
  readonly #earlierIds: Map<string | null, string>;
  readonly #uploads: Map<string, Line[]>;
  readonly #idsByName = new Map<string, string[]>();

  constructor(lines: Line[], patient = "") {
    this.#uploads = Map.groupBy(lines.filter(({ author, record }) => author === patient && !isPart(record)), (line) => line.bundle);
    this.lines = new Map(lines.map((line) => [line.record, line]));
    this.livingIds = new Set(lines.filter((line) => !line.isErased).map((line) => line.record));
    this.#earlierIds = new Map(lines.map((line) => [line.later, line.record]));
  }

  line = (recordId: string): Line => this.lines.get(recordId)!;
  typeOf = (recordId: string): string => this.links.get(recordId)?.header.resource_type ?? "";
  unreadIds = (): string[] => [...this.livingIds].filter((id) => !this.links.has(id) && !isPart(id));
  byAuthorOf = (recordId: string, otherIds: Iterable<string>): string[] => [...otherIds].filter((id) => this.lines.get(id)?.author === this.line(recordId).author);
  files = (recordId: string, url: string, otherType = ""): string[] => this.targets(recordId, url).filter((id) => ["Binary", "", otherType].includes(this.typeOf(id)));
  #baseOf = (recordId: string): string => this.links.get(recordId)!.header.full_url.split("/").slice(0, -2).join("/");

  add(recordId: string, links: Links): void {
    this.links.set(recordId, links);
    for (const name of [links.header.full_url, `${links.header.resource_type}/${links.header.resource_id}`]) {
      const key = this.line(recordId).author + name;
      if (!this.#idsByName.get(key)?.push(recordId)) this.#idsByName.set(key, [recordId]);
    }
  }

  /** Returns the records that came from a document that the patient uploaded, such as a health card's doses. */
  uploadedWith(recordId: string): string[] {
    const uploadIds = this.#uploads.get(this.line(recordId).bundle)?.map((line) => line.record) ?? [];
    if (!uploadIds.includes(recordId) || this.typeOf(recordId) !== "DocumentReference") return [];
    return uploadIds.filter((id) => !["", "Binary", "DocumentReference"].includes(this.typeOf(id)));
  }

  /** Returns these records with their earlier and later versions. */
  versions(recordIds: Iterable<string>): Set<string> {
    const versionIds = new Set([...recordIds].filter((id) => this.lines.has(id)));
    for (const id of versionIds) for (const next of [this.line(id).later, this.#earlierIds.get(id)]) if (next && this.lines.has(next)) versionIds.add(next);
    return versionIds;
  }

  /** Returns a record's versions, oldest first. */
  history(recordId: string): string[] {
    const versionIds = this.versions([recordId]);
    const history = [...versionIds].filter((id) => !versionIds.has(this.#earlierIds.get(id) ?? ""));
    for (const id of history) if (versionIds.has(this.line(id).later ?? "")) history.push(this.line(id).later!);
    return history;
  }

  /** Returns a record's living versions with their content records and listings. */
  withContent(recordId: string): string[] {
    const ids = this.history(recordId).flatMap((id) => [id, listingId(id), ...(this.links.get(id)?.contentIds ?? [])]);
    return this.byAuthorOf(recordId, new Set(ids)).filter((id) => this.livingIds.has(id));
  }

  /** Returns the records that a name in a record can mean. A sender's names count only for the same author. */
  targets(recordId: string, name: string): string[] {
    const ledgerId = /[A-Za-z]\/([0-9a-f]{32})$/.exec(name)?.[1] ?? "";
    if (this.lines.has(ledgerId)) return [ledgerId];
    const [{ author, bundle }, base] = [this.line(recordId), this.#baseOf(recordId)];
    const namedIds = [name, `${base}/${name}`].flatMap((fullName) => this.#idsByName.get(author + fullName) ?? [])
      .filter((id) => name.includes(":") || !base || ["", base].includes(this.#baseOf(id)));
    const bundledIds = namedIds.filter((id) => this.line(id).bundle === bundle);
    return bundledIds.length ? bundledIds : namedIds;
  }
}
