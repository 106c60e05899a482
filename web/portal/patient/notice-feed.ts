// Loads and describes a patient's notices. They come from the node without a proof, unlike the access log.

import { generalOf } from "../../client/consents.js";
import { follow, pastEvents } from "../../client/events.js";
import type { Session } from "../../client/session.js";
import { decisionOf } from "../../clinical/decisions.ts";
import { describeResource } from "../../clinical/index.ts";
import { rolesFor } from "../family/relations.ts";
import type { PatientContext } from "../parts/hooks.ts";
import { has, listed, locale, t } from "../parts/language.js";
import { when } from "../parts/marks.js";
import { name, sentence } from "../parts/sentence.js";
import type { SourceRecord } from "../records/source.ts";
import { isAccountLink } from "../records/account-links.ts";
import { walletSource } from "../records/wallet-source.ts";
import { type Delivery, KINDS, type LedgerEvent, type Notice, noticesOf } from "./notices.ts";

const TITLES_MAX = 3;
/** Describing a record is slow, so a large delivery is named after its first records. */
const DESCRIBED_MAX = 20;

/** Returns the notices, and passes each later list to `update` until the signal aborts. */
export async function watchNotices(session: Session, patient: string, signal: AbortSignal, update: (notices: Notice[]) => void): Promise<Notice[]> {
  const filter = { kinds: KINDS, subject: patient };
  const events: LedgerEvent[] = [];
  let general = "";
  const describe = async (): Promise<Notice[]> => {
    if (!general && events.some(({ kind }) => kind === "access.decided")) {
      // An erased patient has no compartments.
      general = await generalOf(session, patient).catch((error) => (error.code === "records.unknown_compartment" ? "" : Promise.reject(error)));
    }
    return noticesOf(events, patient, session.identity, general, session.wallet.signingKey);
  };
  const followEvents = async (): Promise<void> => {
    for await (const event of follow(session.rpc, { ...filter, after: events.at(-1)?.cursor, signal })) {
      events.push(event);
      update(await describe());
    }
  };
  for await (const event of pastEvents(session.rpc, filter)) events.push(event);
  const notices = await describe();
  followEvents().catch(() => {}); // The next visit shows what was missed.
  return notices;
}

/** Reads, or first stores, how far this device has shown a patient's notices or records. Without storage, everything is new. */
export function seenMark(kind: "seen" | "seen-records" | "seen-merges", patient: string, mark?: string): string {
  try {
    if (mark) localStorage.setItem(`consilium.${kind}.${patient}`, mark);
    return localStorage.getItem(`consilium.${kind}.${patient}`) ?? "";
  } catch {
    return "";
  }
}

/** A delegate acts for a patient, but cannot read the chart. */
export const readsChart = ({ session, patient }: PatientContext): boolean =>
  patient === session.identity || rolesFor(session, patient).some((role) => role !== "delegate");

export const isResult = ({ resource }: SourceRecord): boolean => ["DiagnosticReport", "Observation"].includes(resource.resourceType);

/** Returns the records of some deliveries that are decrypted so far. It omits sensitive ones, because a notice cannot be hidden from onlookers. */
export function deliveredRecords(context: PatientContext, deliveries: Delivery[]): SourceRecord[] {
  const bundles = new Set(deliveries.map(({ bundle }) => bundle));
  return walletSource(context).records.filter((record) => bundles.has(record.bundleId ?? "") && !record.categories.length && !isAccountLink(record));
}

/** Home renders again after each step of loading, so a record is described only once for each locale. */
const titleCache = new WeakMap<SourceRecord, Record<string, string>>();

/** Returns a record's title, or "" for an entry of the directory. */
function titleOf(record: SourceRecord): string {
  const cachedTitle = titleCache.get(record)?.[locale()];
  if (cachedTitle !== undefined) return cachedTitle;
  const [entry, decision] = [describeResource(record.resource, { locale: locale(), audience: "patient" }), decisionOf(record.resource)];
  const suffix = decision ? ` (${(decision === "change" ? entry.value : entry.status?.text) ?? ""})` : "";
  const title = entry && entry.category !== "directory" ? entry.title + suffix : "";
  titleCache.set(record, { [locale()]: title });
  return title;
}

/** Names some records, such as "HbA1c, Ramipril and more". */
export function recordTitles(records: SourceRecord[]): string {
  const candidates = records.filter(({ resource }) => !["Patient", "Provenance"].includes(resource.resourceType)).slice(0, DESCRIBED_MAX);
  const titles = [...new Set(candidates.map(titleOf))].filter(Boolean);
  return listed(titles.length > TITLES_MAX ? [...titles.slice(0, TITLES_MAX), t("notices.more")] : titles);
}

/** Renders a notice's sentence, which addresses the patient if the reader is the patient. */
export function noticeText({ session, patient }: PatientContext, { key, who, values, deliveries = [] }: Notice): unknown {
  const isTheirs = patient !== session.identity && has(`notices.${key}.theirs`);
  return sentence(`notices.${key}${isTheirs ? ".theirs" : ""}`, {
    who: who ? name(session, who) : "", date: values.untilMs ? when(values.untilMs) : values.date ?? "",
    count: deliveries.reduce((sum, { count }) => sum + count, 0),
  });
}
