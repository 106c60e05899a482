// The chart of a clinician, from the institution's FHIR endpoint. It polls the chart's status, which the access log does not
// record, and reloads only if the status has changed.

import { Refused, isAway } from "../../client/refused.js";
import { Staffroom } from "../../client/staffroom.js";
import { type Category, parseFhir, type ReaderInstitution, stringifyFhir } from "../../clinical/index.ts";
import { Api } from "../parts/api.ts";
import { isCutOff } from "../parts/outage.ts";
import type { Shift } from "../shift/shift.js";
import { type Extension, originOf } from "./origin.ts";
import { ChartSource, type Scope, type SourceRecord, UPDATE_INTERVAL_MS, sleep } from "./source.ts";

/** Why other providers' records may be missing. The lists hold their names. */
interface ExchangeSummary {
  doubtful: string[];
  not_searched: string[];
  is_unasked: boolean;
}

/** The response to `GET /staff/charts/PATIENT` (gateway/workflows/staff/chart_status.py). */
interface ChartStatus {
  mark: string;
  outdated: boolean;
  connected: boolean;
  exchange?: ExchangeSummary;
}

/** The response to `POST /staff/charts/PATIENT`. */
interface OpenedChart {
  mark: string;
  scope: Scope;
  write_basis: boolean;
  incomplete: boolean;
  lost?: boolean;
  /** The authors of the general records that did not load. */
  missing_from?: string[];
  /** Whether other institutions' records are still arriving. */
  loading?: boolean;
  /** Whether only the summary's types were opened. */
  deferred?: boolean;
  /** Whether the chart is closed except for entries that wait for the ledger. Polls then report no mark. */
  closed?: boolean;
  linked?: string[];
  exchange?: ExchangeSummary;
  role_purpose?: string;
  sensitive: string[];
  releasable: string[];
  /** The documents with which providers have linked accounts. The chart does not show them. */
  link_records?: string[];
  /** The ingredients that the institution's drug tables list, by record. */
  ingredients?: Record<string, string[]>;
  /** The flags that the institution's own rules give, by record. */
  result_flags?: Record<string, string[]>;
  highlights?: Record<string, SourceRecord["highlight"]>;
}

/** An entry of the response to `GET /staff/copies/PATIENT` (gateway/workflows/staff/copy_progress.py). */
export interface CopyProgress {
  resource: string;
  total_bytes: number;
  copied_bytes: number;
  state: "running" | "copied" | "failed";
  error: string;
}

type Resource = SourceRecord["resource"] & {
  meta?: { lastUpdated?: string; extension?: Extension[]; tag?: { system?: string; code?: string }[] };
};

interface Bundle {
  total?: number;
  link?: { relation: string; url: string }[];
  entry?: { fullUrl: string; resource?: Resource; search?: { mode?: string } }[];
}

const POLL_MS = 1_000;
/** After this many polls without a response, the chart says that it may be outdated. */
const MISSED_POLLS_MAX = 4;
const PAGE_RECORDS = 500;
/** The summary needs these types, so they are loaded first. */
const FIRST_TYPES = "AllergyIntolerance,Condition,Device,Flag,Immunization,Medication,MedicationRequest,MedicationStatement,Patient";
const FIRST_KINDS: ReadonlySet<Category> = new Set(["allergies", "problems", "immunizations", "alerts"]);
const RELEASED = { system: "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", code: "N" };

export class ClinicianSource extends ChartSource {
  readonly shift: Shift;
  override get institution(): ReaderInstitution {
    return { id: this.shift.institution, recordNumberSystems: this.shift.recordNumberSystems };
  }

  /** Whether a record that the institution writes now counts as confirmed. */
  hasWriteBasis = true;
  /** The patient's other accounts, whose records are not in this chart. */
  linkedAccounts: string[] = [];
  exchange: ExchangeSummary | undefined;
  /** If the reader's roles hide part of the chart, the purpose for which they read the rest. */
  rolePurpose = "";
  /** Whether the endpoint, or its node, has stopped answering. */
  isOffline = false;
  /** When the endpoint last confirmed that the loaded records are current. */
  checkedMs = Date.now();
  /** The FHIR IDs of the documents that were released from this page. A document keeps its ID across versions. */
  readonly released = new Set<unknown>();

  readonly #room: Staffroom;
  readonly #headers: Record<string, string>;
  /** The mark of the records that are loaded, and the newest mark that the endpoint has reported. */
  #mark: string | null = null;
  #reportedMark = "";
  #updatedMs = 0;
  #releasable: ReadonlySet<string> = new Set();
  #hasFirstTypes = false;
  /** Only the first load of a chart is the clinician's own request, which the ledger may refuse. */
  #hasOpened: boolean;
  #wasCutOff = false;
  /** The reason for the next load. The endpoint then remembers it. */
  #reason = "";

  constructor(shift: Shift, patient: string, purpose: string, isRequested: boolean) {
    super("clinician", shift.session, patient, purpose);
    this.shift = shift;
    this.#hasOpened = !isRequested;
    this.#room = new Staffroom(shift.fhir);
    this.#headers = { "Purpose-Of-Use": purpose, Prefer: "wait=0" };
  }

  protected override hasLoaded(kind: Category): boolean {
    return !this.loading || (this.#hasFirstTypes && FIRST_KINDS.has(kind));
  }

  /** Loads the chart after the endpoint has asked for a reason. */
  async openWithReason(reason: string): Promise<void> {
    this.#reason = reason;
    await this.refresh();
  }

  protected async load(signal: AbortSignal): Promise<void> {
    try {
      let status = await this.#open(this.loading, signal);
      if (status.deferred) {
        await this.#fetchRecords(status, signal);
        status = await this.#open(false, signal);
      }
      if (status.mark !== this.#mark) await this.#fetchRecords(status, signal);
      [this.#mark, this.checkedMs, this.exchange] = [status.mark, Date.now(), status.exchange];
      this.isArriving = status.loading ?? false;
      this.failure = status.incomplete && !status.loading ? new Refused(status.lost ? "gateway.records_missing" : "gateway.unreachable") : null;
    } catch (error) {
      this.isArriving = false;
      if (!isAway(error)) this.#reason = "";
      if (!isAway(error)) this.#keepOnly(() => false); // The login or the permission is gone.
      throw error;
    }
  }

  async #open(summary: boolean, signal: AbortSignal): Promise<OpenedChart> {
    const status: OpenedChart = await this.#room.openChart(this.patient, this.purpose, this.#hasOpened, this.#reason, { summary, early: true });
    this.#reason = "";
    signal.throwIfAborted();
    this.#hasOpened = true;
    this.linkedAccounts = status.linked ?? [];
    [this.exchange, this.missingAuthors] = [status.exchange ?? this.exchange, status.missing_from ?? []];
    this.rolePurpose = status.role_purpose ?? "";
    this.isArriving ||= status.loading ?? false;
    this.#applyStatus(status);
    return status;
  }

  #applyStatus({ scope, mark, closed, releasable, write_basis: hasWriteBasis }: OpenedChart): void {
    this.setScope(scope);
    [this.#reportedMark, this.#releasable, this.hasWriteBasis] = [closed ? "" : mark, new Set(releasable), hasWriteBasis];
    // Remove revoked records at once, even if the reload then fails.
    const isPermitted = (record: SourceRecord) => scope[record.categories.length > 0 ? "sensitive" : "general"] !== "none";
    this.#keepOnly((record) => record.source === this.shift.institution || isPermitted(record));
    this.notify();
  }

  #keepOnly(keep: (record: SourceRecord) => boolean): void {
    if (!this.records.every(keep)) [this.records, this.#mark] = [this.records.filter(keep), null];
  }

  async #fetchRecords(status: OpenedChart, signal: AbortSignal): Promise<void> {
    const sensitive = new Set(status.sensitive);
    const found = new Map<string, SourceRecord>();
    const fetchPage = async (path: string): Promise<Bundle> => {
      const bundle: Bundle = (await this.shift.fhir.ask("GET", path, { headers: this.#headers, parse: parseFhir })).resource;
      signal.throwIfAborted();
      for (const { fullUrl, resource, search } of bundle.entry ?? []) {
        const record = resource && search?.mode === "match" ? recordOf(resource, fullUrl, sensitive) : null;
        if (record && !status.link_records?.includes(record.recordId)) {
          const { recordId } = record;
          found.set(recordId, { ...record, ingredients: status.ingredients?.[recordId], resultFlags: status.result_flags?.[recordId], highlight: status.highlights?.[recordId] });
        }
      }
      return bundle;
    };
    // The first load shows each page as it arrives. An update replaces the records only once it has all of them.
    const showProgress = (total: number | null) => {
      if (!this.loading) return;
      [this.records, this.progress] = [[...found.values()], { count: found.size, total }];
      this.notify();
    };
    const everything = `Patient/${this.patient}/$everything`;
    if (status.mark && this.loading) {
      const first = await fetchPage(`${everything}?_type=${FIRST_TYPES}&_count=${PAGE_RECORDS}`);
      this.#hasFirstTypes = !nextPage(first) && !status.incomplete;
      showProgress(null);
    }
    if (status.deferred) return;
    for (let path = status.mark && `${everything}?_sort=-_lastUpdated&_count=${PAGE_RECORDS}`; path;) {
      const page = await fetchPage(path);
      path = nextPage(page);
      if (path) showProgress(page.total ?? null);
    }
    this.records = [...found.values()];
  }

  protected async watch(signal: AbortSignal): Promise<void> {
    let missed = 0;
    for (await sleep(POLL_MS, signal); !signal.aborted; await sleep(POLL_MS, signal)) {
      if (this.loading) continue;
      try {
        const status: ChartStatus = await this.#room.chartStatus(this.patient, this.purpose);
        missed = 0;
        if (!signal.aborted) await this.#update(status);
      } catch (error) {
        if (signal.aborted || (isAway(error) && ++missed < MISSED_POLLS_MAX)) continue;
        if (!isAway(error)) this.#keepOnly(() => false);
        [this.failure, this.isOffline] = [error, true];
        this.notify();
        if (!isAway(error)) return;
      }
    }
  }

  async #update(status: ChartStatus): Promise<void> {
    if (JSON.stringify(status.exchange) !== JSON.stringify(this.exchange)) {
      // A warning about another provider may have ended with a new link, so it stays until that provider's records are here.
      if (this.exchange) await this.refresh();
      this.exchange = status.exchange;
      return this.notify();
    }
    if (status.connected && status.mark === this.#mark && !this.failure && !isCutOff()) this.checkedMs = Date.now();
    const isDue = Date.now() - this.#updatedMs >= UPDATE_INTERVAL_MS;
    const hasReconnected = (this.isOffline && status.connected) || (this.#wasCutOff && !isCutOff());
    // The endpoint hears no events about a closed chart. Asking again is free, because it requests nothing that is refused.
    const mayHaveNews = status.outdated || (status.mark === "" && !this.failure);
    [this.isOffline, this.#wasCutOff] = [!status.connected, isCutOff()];
    if (status.mark === this.#reportedMark && !hasReconnected && !(mayHaveNews && isDue)) return;
    [this.#reportedMark, this.#updatedMs] = [status.mark, Date.now()];
    await this.refresh();
  }

  protected override stopped(): void {
    sources.get(this.shift)?.delete(`${this.patient}/${this.purpose}`);
    [this.records, this.scope, this.ended, this.failure, this.loading] = [[], null, null, null, true];
    [this.#mark, this.#hasFirstTypes, this.#hasOpened, this.isArriving] = [null, false, false, false];
  }

  /** Returns whether this institution wrote a document that is restricted only because nobody has released it. */
  canRelease(record: SourceRecord): boolean {
    return this.#releasable.has(record.recordId) && record.resource.resourceType !== "Binary"; // A file is released with its document.
  }

  /** Returns the files that are released with a document. */
  #filesOf(record: SourceRecord): SourceRecord[] {
    const content = JSON.stringify({ ...record.resource, meta: undefined });
    return this.records.filter((one) => one.resource.resourceType === "Binary" && this.#releasable.has(one.recordId) &&
      content.includes(`"Binary/${String(one.resource.id)}"`));
  }

  /** Returns how far the gateway has copied a document's large files for this user, which a release requires. */
  async copyProgress(record: SourceRecord): Promise<CopyProgress[]> {
    const content = JSON.stringify(record.resource);
    const copies = await new Api(this.shift, "").get<CopyProgress[]>(`/staff/copies/${this.patient}`);
    return copies.filter(({ resource }) => resource === pathOf(record) || content.includes(`"${resource}"`));
  }

  /** Records a new version of a document and its files with the confidentiality label N (normal). The classifier keeps it restricted if it finds a sensitive topic. */
  async release(record: SourceRecord): Promise<void> {
    const [files, meta] = [this.#filesOf(record), { security: [RELEASED] }];
    if (files.length === 0) {
      const headers = { ...this.#headers, "Content-Type": "application/merge-patch+json" };
      await this.shift.fhir.ask("PATCH", pathOf(record), { resource: { meta }, headers });
    } else {
      // A Binary names no patient, so it can be written only in a transaction with its document.
      const entry = [record, ...files].map((one) => ({ fullUrl: one.fullUrl, resource: { ...one.resource, meta }, request: { method: "PUT", url: pathOf(one) } }));
      const transaction = stringifyFhir({ resourceType: "Bundle", type: "transaction", entry });
      await this.shift.fhir.ask("POST", this.shift.fhir.base, { resource: transaction, headers: this.#headers });
    }
  }

  /** Returns the labelled version of a document. An unconfirmed version has its own ID, and stands next to the confirmed one. */
  releasedVersion(record: SourceRecord): SourceRecord | undefined {
    const content = ({ resource }: SourceRecord) => JSON.stringify({ ...resource, id: undefined, meta: undefined });
    const isLabelled = ({ resource }: SourceRecord) => Boolean((resource.meta as { security?: unknown[] } | undefined)?.security?.length);
    return this.records.find((one) => one.source === record.source && one.resource.resourceType === record.resource.resourceType &&
      isLabelled(one) && (one.resource.id === record.resource.id || content(one) === content(record)));
  }
}

const pathOf = ({ resource }: SourceRecord): string => `${resource.resourceType}/${String(resource.id)}`;
const nextPage = (bundle: Bundle): string => bundle.link?.find((link) => link.relation === "next")?.url ?? "";

/** Returns null for the Patient that the endpoint invents if the chart has none, and for the document that repeats a Binary. */
function recordOf(resource: Resource, fullUrl: string, sensitive: ReadonlySet<string>): SourceRecord | null {
  const { recordId, author } = originOf(resource);
  if (!recordId || String(resource.id).startsWith("file-")) return null;
  return {
    resource, recordId, fullUrl,
    source: author,
    recordedMs: Date.parse(resource.meta?.lastUpdated ?? "") || 0,
    confirmed: !resource.meta?.tag?.some((tag) => tag.system === "urn:consilium:written" && tag.code === "unconfirmed"),
    isPatientSupplied: resource.meta?.tag?.some((tag) => tag.system === "urn:consilium:written" && tag.code === "patient-supplied"),
    categories: sensitive.has(recordId) ? ["restricted"] : [],
    mediaType: "application/fhir+json",
    isFhir: true,
  };
}

const sources = new WeakMap<Shift, Map<string, ClinicianSource>>();

/**
 * Returns a patient's chart for a clinician. It forgets its records a few seconds after its last subscriber has left.
 *
 * A page that only consults the chart passes `isRequested: false`, so that the access log shows no refusal.
 */
export function clinicianSource(shift: Shift, patient: string, purpose = "TREAT", { isRequested = true } = {}): ClinicianSource {
  const open = sources.get(shift) ?? new Map<string, ClinicianSource>();
  sources.set(shift, open);
  const key = `${patient}/${purpose}`;
  const source = open.get(key) ?? new ClinicianSource(shift, patient, purpose, isRequested);
  open.set(key, source);
  return source;
}
