// The chart of a reader who holds a wallet: the patient, a representative, or somebody with a link. A worker decrypts the
// records (workers/chart.ts). Ledger events trigger updates, which request only the records that are new.

import { KINDS } from "../../client/chart.js";
import { follow } from "../../client/events.js";
import { Refused } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { onlyReads, rolesFor } from "../family/relations.ts";
import { task } from "../parts/work.js";
import type { WorkerReport } from "../workers/chart.ts";
import { firstRecords, homePrescriptions } from "./load-order.ts";
import { ChartSource, type RecordMetadata, type Reader, type SourceRecord, UPDATE_INTERVAL_MS, decodeHeader, decodeListing, decodeRecord, sleep } from "./source.ts";

/** What lets a worker open the wallet. For a link, `forWorker.shared` maps the shared compartments to their categories. */
export interface WalletHome {
  forWorker: object;
}

const ACCESS_EVENTS = ["consent.granted", "consent.revoked", "representation.appointed", "representation.dismissed",
  "death.attested", "death.vetoed", "death.reversed", "lost_keys.suspended", "lost_keys.reviewed", "sharing.chosen"];
/** A record is readable only once its delivery is complete, so its own anchor is no reason to update. */
const EVENTS = [...KINDS.filter((kind) => kind !== "records.anchored"), ...ACCESS_EVENTS];
const RECONNECT_MS = 3_000;
/** The longest delay that `setTimeout` accepts. */
const TIMER_MS_MAX = 2 ** 31 - 1;

class WalletSource extends ChartSource {
  readonly home: WalletHome;
  /** The height of the newest event. The worker waits until the state includes it. */
  #height = 0;
  #expiry = 0;
  /** Whether an event has announced a change, whose update waits for its turn. */
  #isScheduled = false;
  /** A load waits for this, so that the event subscription begins before the state that it reads. */
  #started: Promise<unknown> = Promise.resolve();

  constructor(reader: Reader, session: Session, patient: string, home: WalletHome) {
    super(reader, session, patient, "PATRQT");
    this.home = home;
  }

  /** The caller reads the records only once, so it also gets a change that has just been announced. */
  override async whenLoaded(): Promise<void> {
    if (this.#isScheduled) void this.refresh();
    await super.whenLoaded();
  }

  protected async load(signal: AbortSignal): Promise<void> {
    if (this.loading) firstRecords.begin();
    await this.#started.catch(() => {}); // `watch` reports the error.
    await homePrescriptions.ended();
    if (signal.aborted) return firstRecords.end();
    const known = this.records.map((record) => record.recordId);
    const request = { ...this.home.forWorker, patient: this.patient, known, height: this.#height };
    let index = new Map<string, RecordMetadata>();
    let failure: Refused | null = null;
    const progress = (report: WorkerReport) => {
      if (report.kind === "index") {
        index = new Map(report.records.map((record) => [record.recordId, record]));
        this.#applyIndex(index, report);
      } else if (report.kind === "progress") {
        if (this.loading) this.progress = { ...this.progress, count: report.count };
      } else {
        const opened = [
          ...report.opened.map(({ record, header, payload, isListing }) => (isListing ? decodeListing : decodeRecord)(index.get(record)!, header, payload)),
          ...report.large.map(({ record, header, size }) => decodeHeader(index.get(record)!, header, size)),
        ];
        if (opened.length > 0) this.records = [...this.records, ...opened];
        firstRecords.end();
        if (report.failure) failure = new Refused(report.failure.code, report.failure.detail);
      }
      this.notify();
    };
    await task("chart", request, { progress, signal, reuse: true }).finally(() => firstRecords.end()); // A new worker would compile libsodium for each update.
    this.failure = failure;
  }

  /** Drops the records that were hidden, corrected, erased or are no longer permitted, and updates confirmations. */
  #applyIndex(index: Map<string, RecordMetadata>, { scope, untilMs }: WorkerReport & { kind: "index" }): void {
    this.setScope(scope);
    const records = this.records.flatMap((record): SourceRecord[] => {
      const current = index.get(record.recordId);
      if (!current) return [];
      return [current.confirmed === record.confirmed ? record : { ...record, confirmed: current.confirmed }];
    });
    if (records.length !== this.records.length || records.some((record, at) => record !== this.records[at])) this.records = records;
    if (this.loading) this.progress = { count: 0, total: index.size };
    clearTimeout(this.#expiry);
    // No event announces that an appointment or a consent has expired.
    if (untilMs !== null) this.#expiry = setTimeout(() => void this.refresh(), Math.min(TIMER_MS_MAX, Math.max(untilMs - Date.now(), RECONNECT_MS)));
  }

  protected async watch(signal: AbortSignal): Promise<void> {
    let updatedMs = 0;
    const schedule = async () => {
      if (this.#isScheduled) return;
      this.#isScheduled = true;
      await sleep(Math.max(0, updatedMs + UPDATE_INTERVAL_MS - Date.now()), signal);
      [this.#isScheduled, updatedMs] = [false, Date.now()];
      await this.refresh();
    };
    for (let isFirst = true; !signal.aborted; isFirst = false) {
      try {
        const status = this.session.rpc.call("node.status");
        this.#started = status;
        const { height } = await status;
        if (!isFirst) void schedule();
        for await (const event of follow(this.session.rpc, { after: `${height}.0`, kinds: EVENTS, subject: this.patient, signal })) {
          this.#height = Number(event.cursor.split(".")[0]);
          void schedule();
        }
      } catch (error) {
        if (signal.aborted) return;
        this.failure = error; // New records would be missed, so the chart must not claim to be complete.
        this.notify();
      }
      await sleep(RECONNECT_MS, signal);
    }
  }

  protected override stopped(): void {
    clearTimeout(this.#expiry);
  }
}

const sources = new WeakMap<WalletHome, Map<string, ChartSource>>();

/** Returns the chart of a patient, for the patient, a representative or a link. Pages with the same `home` share it. */
export function walletSource({ session, home, patient }: { session: Session; home: WalletHome; patient: string }): ChartSource {
  const byPatient = sources.get(home) ?? new Map<string, ChartSource>();
  sources.set(home, byPatient);
  const reader = "shared" in home.forWorker ? "link" : patient === session.identity ? "patient" : onlyReads(session, patient) ? "relative" : "representative";
  const known = byPatient.get(patient);
  // If a relative's access ends, the open chart reports that itself, so it keeps its source.
  const source = known && (known.reader === reader || !rolesFor(session, patient).length) ? known : new WalletSource(reader, session, patient, home);
  byPatient.set(patient, source);
  return source;
}
