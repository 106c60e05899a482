// A live view of the records that one reader may see of one patient. Subclasses load them from the institution's FHIR
// endpoint (clinician-source.ts) or decrypt them in a worker (wallet-source.ts). Records exist only in memory.

import type { Session } from "../../client/session.js";
import { fileElement, fileFacts } from "../../clinical/stored-files.ts";
import { type Category, type ChartRecord, parseFhir, type ReaderInstitution } from "../../clinical/index.ts";
import { isAccountLink } from "./account-links.ts";

export type Reader = "clinician" | "patient" | "representative" | "relative" | "link";

/** How much of a group of records the reader may see. It follows from the ledger's rules, not from which records exist. */
export type Coverage = "all" | "some" | "none";

export interface Scope {
  general: Coverage;
  /** Restricted documents and the sensitive categories. */
  sensitive: Coverage;
}

/**
 * What a list of one kind of data can claim.
 *
 * - `complete`: nothing is missing, so an empty list means that nothing is recorded.
 * - `partial`: the reader sees the general entries, and sensitive ones are withheld.
 * - `linked`: this account's entries are shown, but the patient has another account, which a wallet's chart does not include.
 * - `withheld`: the reader has no consent, or only a narrow one. A clinician still sees the institution's own records.
 * - `failed`: records that the reader may see could not be loaded.
 * - `ended`: the reader lost access while the chart was open.
 */
export type Availability = "loading" | "complete" | "partial" | "linked" | "withheld" | "failed" | "ended";

export interface SourceRecord extends ChartRecord {
  resource: { resourceType: string; [element: string]: unknown };
  /** The sensitive categories, such as "hiv". It is `["restricted"]` if the reader cannot know them, and empty for a general record. */
  categories: readonly string[];
  /** The bytes that the author wrote. The FHIR endpoint serves its own copy of a resource, without them. */
  original?: Uint8Array;
  /** The media type of the record. If it is not FHIR, `resource` is a Binary without data, and `original` is the file. */
  mediaType: string;
  isFhir: boolean;
  /** The patient confirms or hides all records of one delivery together. Clinicians do not get this ID. */
  bundleId?: string;
}

/** What the ledger says about a record. */
export interface RecordMetadata {
  recordId: string;
  source: string;
  recordedMs: number;
  confirmed: boolean;
  isPatientSupplied?: boolean;
  bundleId?: string;
  categories: readonly string[];
}

/** Changes within this interval share one update, and so one line in the patient's access log. */
export const UPDATE_INTERVAL_MS = 2_500;
/** Switching pages replaces the subscribers, which must not restart the source. */
const LINGER_MS = 5_000;
/** Each retry adds a line to the patient's access log, so the delays grow, and then only the reader retries. */
const RETRY_DELAYS_MS = [5_000, 20_000, 60_000, 300_000];
/** Trying again cannot help with these errors. */
const FINAL_REFUSALS = new Set(["gateway.reason_required", "policy.denied"]);

export abstract class ChartSource {
  readonly reader: Reader;
  readonly session: Session;
  readonly patient: string;
  /** The purpose of use that the access log shows. */
  readonly purpose: string;

  /** Every change replaces this array, so compare it by identity before you rebuild a chart. */
  records: readonly SourceRecord[] = [];
  /** True until the first load has ended, successfully or not. Later updates do not set it. */
  loading = true;
  /** How many records the first load has read, and how many it expects. */
  progress: { count: number; total: number | null } = { count: 0, total: null };
  /** Null until it is known. */
  scope: Scope | null = null;
  /** What the reader lost while the chart was open: access as a whole, or access to sensitive records. */
  ended: "all" | "sensitive" | null = null;
  /** Why records are missing that the reader may see, or null. */
  failure: unknown = null;
  /** Whether other institutions' records are still arriving. No list is complete until they have. */
  isArriving = false;
  /** The authors of the general records that did not load. Only a clinician's chart knows them. */
  missingAuthors: string[] = [];

  readonly #listeners = new Set<() => void>();
  #running: AbortController | null = null;
  #linger = 0;
  #retryTimer = 0;
  #retries = 0;
  #update: Promise<void> | null = null;
  #nextUpdate: Promise<void> | null = null;

  constructor(reader: Reader, session: Session, patient: string, purpose: string) {
    this.reader = reader;
    this.session = session;
    this.patient = patient;
    this.purpose = purpose;
  }

  /** Where the reader works, if the reader is a staff member. */
  get institution(): ReaderInstitution | undefined {
    return undefined;
  }

  /** Loads what is new or missing. It may throw, which sets `failure`. */
  protected abstract load(signal: AbortSignal): Promise<void>;

  /** Calls `refresh` whenever the chart may have changed, until the signal aborts. It must not throw. */
  protected abstract watch(signal: AbortSignal): Promise<void>;

  /** Runs after the last subscriber has left. */
  protected stopped(): void {}

  /** Whether the reader may see the general records. Without that, a clinician sees only the institution's own. */
  get access(): "open" | "denied" | "ended" {
    if (this.ended === "all") return "ended";
    return this.scope?.general === "none" && this.scope.sensitive === "none" ? "denied" : "open";
  }

  availability(kind: Category): Availability {
    if (this.access === "ended") return "ended";
    if (this.failure) return "failed";
    if (!this.scope || this.isArriving || !this.hasLoaded(kind)) return "loading";
    if (this.scope.general !== "all") return "withheld";
    if (this.records.some(isAccountLink)) return "linked";
    return this.scope.sensitive === "all" ? "complete" : "partial";
  }

  protected hasLoaded(_kind: Category): boolean {
    return !this.loading;
  }

  /** Starts loading, and calls the listener after each change. The source stays live until all listeners have unsubscribed. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener);
    clearTimeout(this.#linger);
    if (!this.#running) {
      this.#running = new AbortController();
      void this.watch(this.#running.signal);
      void this.refresh();
    }
    return () => {
      this.#listeners.delete(listener);
      clearTimeout(this.#linger);
      if (this.#listeners.size === 0) this.#linger = setTimeout(() => this.#stop(), LINGER_MS);
    };
  }

  /** Resolves once no load is in progress. Check `failure` afterwards. */
  async whenLoaded(): Promise<void> {
    const unsubscribe = this.subscribe(() => {});
    await (this.#nextUpdate ?? this.#update);
    unsubscribe();
  }

  /** Loads what is new or failed before. Calls during a load share one further load. It never rejects. */
  refresh(): Promise<void> {
    if (!this.#update) return (this.#update = this.#refresh().finally(() => (this.#update = null)));
    return (this.#nextUpdate ??= this.#update.then(() => {
      this.#nextUpdate = null;
      return this.refresh();
    }));
  }

  protected notify(): void {
    for (const listener of this.#listeners) listener();
  }

  protected setScope(scope: Scope): void {
    const before = this.scope;
    const lost = (group: keyof Scope) => before !== null && before[group] !== "none" && scope[group] === "none";
    if (scope.general === "none" && scope.sensitive === "none") {
      if (lost("general") || lost("sensitive")) this.ended = "all";
    } else {
      this.ended = lost("sensitive") || (this.ended === "sensitive" && scope.sensitive === "none") ? "sensitive" : null;
    }
    this.scope = scope;
  }

  async #refresh(): Promise<void> {
    const signal = this.#running?.signal;
    if (!signal) return;
    clearTimeout(this.#retryTimer);
    try {
      await this.load(signal);
    } catch (error) {
      if (!signal.aborted) this.failure = error;
    }
    if (signal.aborted) return;
    this.loading = false;
    if (!this.failure || FINAL_REFUSALS.has((this.failure as { code?: string }).code ?? "")) this.#retries = 0;
    else if (this.#retries < RETRY_DELAYS_MS.length) this.#retryTimer = setTimeout(() => void this.refresh(), RETRY_DELAYS_MS[this.#retries++]);
    this.notify();
  }

  #stop(): void {
    this.#running?.abort();
    this.#running = null;
    clearTimeout(this.#retryTimer);
    this.stopped();
  }
}

/** The envelope header of a decrypted record. */
export interface RecordHeader {
  resource_type: string;
  resource_id: string;
  media_type: string;
  full_url: string;
  period_start_ms?: number | null;
}

const FHIR_JSON = "application/fhir+json";

/** Any other patient-supplied content is shown as a file, so that it never passes for an order or a diagnosis. */
const PATIENT_SUPPLIED_TYPES = ["AllergyIntolerance", "DocumentReference", "Immunization", "MedicationStatement", "Observation"];

/** Decodes a decrypted record. A file that is not a FHIR resource becomes a Binary without data. */
export function decodeRecord(metadata: RecordMetadata, header: RecordHeader, original: Uint8Array): SourceRecord {
  const record = { ...metadata, original, mediaType: header.media_type, fullUrl: header.full_url };
  try {
    const resource = parseFhir(new TextDecoder("utf-8", { fatal: true }).decode(original)) as SourceRecord["resource"] | null;
    const isAllowed = !metadata.isPatientSupplied || PATIENT_SUPPLIED_TYPES.includes(resource?.resourceType ?? "");
    if (isAllowed && typeof resource?.resourceType === "string") return { ...record, resource, isFhir: true };
  } catch {
    // The record is a file of another kind.
  }
  return { ...record, resource: { ...fileResource(header, original.length), contentType: header.media_type }, isFhir: false };
}

/** Returns the Binary that stands for a file. A file that was sent on its own has its name in the header. */
function fileResource(header: RecordHeader, size: number, source = ""): SourceRecord["resource"] {
  const title = header.full_url || header.media_type === FHIR_JSON ? "" : header.resource_id;
  return { resourceType: "Binary", id: header.resource_id, _data: fileElement({ source, size, title }) };
}

/** Decodes the listing of a large record, which is its resource without the content of its files. */
export function decodeListing(metadata: RecordMetadata, header: RecordHeader, listing: Uint8Array): SourceRecord {
  let resource: SourceRecord["resource"] | undefined;
  try {
    resource = (parseFhir(new TextDecoder().decode(listing)) as { listing?: SourceRecord["resource"] }).listing;
  } catch {
    // A damaged listing is shown as a file, and hides no other record.
  }
  if (typeof resource?.resourceType !== "string") return decodeRecord(metadata, header, listing);
  const { source, size = 0 } = fileFacts(resource);
  const file = source === `Binary/${metadata.recordId}` ? fileResource(header, size, source) : {};
  return { ...metadata, mediaType: FHIR_JSON, fullUrl: header.full_url, isFhir: true, resource: { ...resource, ...file } };
}

/** Lists a large record that has no listing from its header. The source `Binary/ID.all` stands for all files in a resource. */
export function decodeHeader(metadata: RecordMetadata, header: RecordHeader, size: number): SourceRecord {
  const isResource = header.media_type === FHIR_JSON;
  const url = `Binary/${metadata.recordId}${isResource ? ".all" : ""}`;
  const date = new Date(header.period_start_ms ?? metadata.recordedMs).toISOString();
  const resource = isResource && header.resource_type === "DocumentReference"
    ? { resourceType: "DocumentReference", id: header.resource_id, date, content: [{ attachment: { url, size } }] }
    : { ...fileResource(header, size, url), ...(!isResource && { contentType: header.media_type }) };
  return { ...metadata, mediaType: FHIR_JSON, fullUrl: header.full_url, isFhir: true, resource };
}

/** Resolves after a delay, or as soon as the signal aborts. */
export function sleep(delayMs: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, signal.aborted ? 0 : delayMs);
    signal.addEventListener("abort", wake);
  });
}
