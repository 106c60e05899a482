// Lists the records that a wallet may read of one patient, and decrypts those that the page does not have yet, newest first.
// It requests nothing outside the reader's scope, so the patient's access log shows no refusal.

import { readChart } from "../../client/chart-reading.js";
import { type Line, chartOf, segmentIdsOf, standing } from "../../client/chart.js";
import { listingId } from "../../client/content-ids.ts";
import { CLASSES } from "../../client/enrolment.js";
import { LARGE, fetchRecords, request, stream } from "../../client/reading.js";
import { Refused } from "../../client/refused.js";
import { UNAUTHORISED, pause } from "../../client/rpc.js";
import type { Session } from "../../client/session.js";
import { shareSockets } from "../../client/shared-socket.ts";
import { join } from "../../msgpack.js";
import { serve, sessionOf } from "../parts/work.js";
import { NAMED_RECORDS_MAX } from "../records/limits.ts";
import { NO_PERMISSION, type Permission, readableCategories } from "../records/permission.ts";
import type { RecordMetadata, RecordHeader, Scope } from "../records/source.ts";

export type WorkerReport =
  | { kind: "index"; records: (RecordMetadata & { bundleId: string })[]; scope: Scope; untilMs: number | null }
  | { kind: "progress"; count: number }
  | { kind: "records"; opened: Opened[]; large: { record: string; header: RecordHeader; size: number }[]; failure: { code: string; detail: string } | null };

interface Opened {
  record: string;
  header: RecordHeader;
  payload: Uint8Array;
  isListing?: boolean;
}

interface Fetched {
  opened: Opened[];
  withheld: { record: string; refusal: Refused }[];
}

const GENERAL = "general";
const SENSITIVE_CATEGORIES = CLASSES.length - 1;
/** A custodian reports this while it is still copying a new record from its author. */
const NOT_COPIED = "vault.unknown";
/** A resource of another type is loaded even if it is large, because it may hold results. */
const FILE_TYPES = ["Binary", "DocumentReference"];
const RESOURCE_BYTES_MAX = 64 * 1024 * 1024;
/** The page renders again after each report. */
const PROGRESS_INTERVAL_MS = 500;
const WAIT_ATTEMPTS = 40;
const WAIT_PAUSE_MS = 250;

shareSockets();
serve(async ({ patient, shared, known, height, ...wallet }, report: (report: WorkerReport) => void) => {
  const session = await sessionOf(wallet);
  await waitForHeight(session, patient, height);
  const [lines, { categories, untilMs }] = await chartAndPermission(session, patient, shared);
  const byId = new Map(lines.map((line) => [line.record, line]));
  const readable = standing(lines, categories);
  report({ kind: "index", records: readable.map((record) => describe(byId.get(record)!, patient, categories)), scope: scopeOf(categories), untilMs });

  const loaded = new Set<string>(known);
  const hasListing = ({ record, author, bundle }: Line) => {
    const listing = byId.get(listingId(record));
    return listing?.author === author && listing.bundle === bundle && !listing.isErased && author !== patient;
  };
  const ownerById = new Map(readable.filter((record) => !loaded.has(record)).map((record) => [hasListing(byId.get(record)!) ? listingId(record) : record, record]));
  const [wanted, large] = [[...ownerById.keys()], [] as string[]];
  const told = ({ opened, withheld }: Fetched) => {
    large.push(...withheld.filter(({ refusal }) => refusal.code === LARGE).map(({ record }) => ownerById.get(record)!));
    const failure = withheld.find(({ refusal }) => refusal.code !== LARGE)?.refusal;
    const records = opened.map((read) => ({ ...read, record: ownerById.get(read.record)!, isListing: ownerById.get(read.record) !== read.record }));
    report({ kind: "records", opened: records, large: [], failure: failure ? { code: failure.code, detail: failure.detail } : null });
  };
  let reportedMs = 0;
  const progress = (count: number) => {
    if (performance.now() - reportedMs < PROGRESS_INTERVAL_MS) return;
    reportedMs = performance.now();
    report({ kind: "progress", count });
  };
  // A link and an update name their records, so the access log shows exactly how many were read.
  if (!shared && (loaded.size === 0 || wanted.length > NAMED_RECORDS_MAX)) {
    await readChart(session, lines, wanted, { progress, told });
  } else {
    for (let start = 0; start < wanted.length; start += NAMED_RECORDS_MAX) {
      told(await readNamed(session, lines, wanted.slice(start, start + NAMED_RECORDS_MAX), (count) => progress(start + count)));
    }
  }
  while (large.length > 0) {
    const records = large.splice(0, NAMED_RECORDS_MAX);
    const asked = await request(session, { records });
    for (const record of records) report(await describeLarge(session, record, asked));
  }
});

/** Reads the header of a large record that has no listing, and waits for custodians that are still copying it. */
async function describeLarge(session: Session, record: string, asked: unknown): Promise<WorkerReport> {
  const empty = { kind: "records" as const, opened: [], large: [], failure: null };
  for (let attempt = 0; ; attempt++) {
    try {
      const { header, bytes: size, pieces } = await stream(session, record, undefined, asked);
      if (FILE_TYPES.includes(header.resource_type) || size > RESOURCE_BYTES_MAX) return { ...empty, large: [{ record, header, size }] };
      const parts: Uint8Array[] = [];
      for await (const piece of pieces) parts.push(piece);
      return { ...empty, opened: [{ record, header, payload: join(...parts) }] };
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      const isCopying = error.code === NOT_COPIED || error.code === "sealing.too_few_partials";
      if (!isCopying || attempt === WAIT_ATTEMPTS) return { ...empty, failure: { code: error.code, detail: error.detail } };
    }
    await pause(WAIT_PAUSE_MS);
  }
}

/** Waits until the certified state includes an event's block. */
async function waitForHeight(session: Session, patient: string, height: number): Promise<void> {
  for (let attempt = 0; height > 0 && (await session.stateAt("identity", patient)).height < height; attempt++) {
    if (attempt === WAIT_ATTEMPTS) throw new Refused("rpc.behind", `block ${height} is not certified yet`);
    await pause(WAIT_PAUSE_MS);
  }
}

/** Reads records under one access decision, and waits for custodians that are still copying them. */
async function readNamed(session: Session, lines: Line[], records: string[], progress: (count: number) => void): Promise<Fetched> {
  const asked = { ...await request(session, { records }), segmentIds: segmentIdsOf(lines) };
  for (let attempt = 0; ; attempt++) {
    const fetched: Fetched = await fetchRecords(session, asked, progress);
    if (attempt === WAIT_ATTEMPTS || !fetched.withheld.some(({ refusal }) => refusal.code === NOT_COPIED)) return fetched;
    await pause(WAIT_PAUSE_MS);
  }
}

/** A portal listener shows nothing about a patient to a reader whose access has ended. */
async function chartAndPermission(session: Session, patient: string, shared?: Record<string, string>): Promise<[Line[], Permission]> {
  try {
    return await Promise.all([chartOf(session, patient), readableCategories(session, patient, shared)]);
  } catch (error) {
    if (patient === session.identity || (error as Refused).code !== UNAUTHORISED) throw error;
    return [[], NO_PERMISSION];
  }
}

function scopeOf(categories: Record<string, string>): Scope {
  const permitted = Object.values(categories);
  const sensitive = permitted.filter((category) => category !== GENERAL).length;
  return {
    general: permitted.includes(GENERAL) ? "all" : "none",
    sensitive: sensitive === SENSITIVE_CATEGORIES ? "all" : sensitive > 0 ? "some" : "none",
  };
}

function describe(line: Line, patient: string, categories: Record<string, string>): RecordMetadata & { bundleId: string } {
  const sensitive = [line.compartment, ...line.also].map((compartment) => categories[compartment]).filter((category) => category !== GENERAL);
  // An author who cannot tell the patient's compartments apart files a record under all of them. That names no category.
  const isUnsorted = sensitive.length === SENSITIVE_CATEGORIES;
  return { recordId: line.record, source: line.author, recordedMs: line.recordedMs, bundleId: line.bundle, confirmed: line.part === 0,
    isPatientSupplied: line.author === patient, categories: isUnsorted ? ["restricted"] : sensitive };
}
