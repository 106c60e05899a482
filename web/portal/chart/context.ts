// What every part of a rendered chart needs to know: the records, the reader, and the page around it.

import { buildChart, type Chart, type Entry, type ListItem } from "../../clinical/index.ts";
import { addTexts, locale, t } from "../parts/language.js";
import { LINK_PREFIX_BYTES } from "../records/account-links.ts";
import type { ChartSource, SourceRecord } from "../records/source.ts";
import { loadNames, sourceName } from "./source-names.ts";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

addTexts({ en, de });


export interface PortalRecord extends SourceRecord {
  /** The page of the application that supplied the record, and what the application says about its state. */
  link?: { href: string; label(): string; state(): unknown };
  /** True if that application knows that the record is not sensitive. */
  isOrdinary?: boolean;
}

export type PortalChart = Chart<PortalRecord>;
export type PortalEntry = Entry<PortalRecord>;
export type PortalItem = ListItem<PortalRecord>;

/** Patients and their representatives get everyday words. A guest with a link gets the clinician's words. */
export type Audience = "clinician" | "patient";

export interface ChartContext {
  chart: PortalChart;
  source: ChartSource;
  audience: Audience;
  /** True in a saved page, which has no scripts and therefore shows every entry expanded. */
  isStatic: boolean;
  /** True if the reader has hidden sensitive records, so that no list can claim to be complete. */
  hidesSensitive: boolean;
  /** When the reader last opened this chart. Lines mark the records that the ledger received later. */
  lastVisitMs?: number;
  /** The records of the reader's open inbox items, which stay new until they are acknowledged. */
  openRecordIds?: ReadonlySet<string>;
  sourceName(id: string): string;
  /** Renders the buttons that applications add to a line of a reconciled list. */
  itemActions?: (item: PortalItem, isBrief?: boolean) => unknown;
  /** True if the lists include unconfirmed records and mark them with a dagger, instead of setting them apart. */
  mergesOutside?: boolean;
  /** The chart before that merge. */
  unmergedChart?: PortalChart;
}

const audienceOf = ({ reader }: ChartSource): Audience => (["patient", "representative", "relative"].includes(reader) ? "patient" : "clinician");

export const isSensitive = (record: SourceRecord): boolean => record.categories.length > 0;

export const isNew = ({ lastVisitMs, openRecordIds }: ChartContext, entry?: PortalEntry): boolean =>
  entry !== undefined && (entry.record.recordedMs > (lastVisitMs ?? Infinity) || Boolean(openRecordIds?.has(entry.recordId)));

/** Returns whether providers have made or ended a link with a record. The page *Sharing* shows those links instead. */
const isProviderLink = ({ isFhir, original }: SourceRecord): boolean =>
  !isFhir && /^\{"format":"consilium-(provider|ended)-link"/.test(new TextDecoder().decode(original?.subarray(0, LINK_PREFIX_BYTES)));

/** Describes records for the reader of a source. */
export function contextOf(source: ChartSource, records: readonly PortalRecord[], hidesSensitive: boolean): ChartContext {
  const audience = audienceOf(source);
  const shown = records.filter((record) => !isProviderLink(record) && !(hidesSensitive && isSensitive(record)));
  const chart = buildChart(shown, { locale: locale(), audience, institution: source.institution });
  const suppliers = new Set(records.filter((record) => record.isPatientSupplied).map((record) => record.source));
  const nameOf = (id: string) => (suppliers.has(id) ? t("chart.patientSource") : sourceName(source.session, id));
  return { chart, source, audience, isStatic: false, hidesSensitive, sourceName: nameOf };
}

/** Describes the records that a source has now, for a page that is rendered only once. */
export async function staticContext(source: ChartSource, withSensitive: boolean): Promise<ChartContext> {
  await loadNames(source.session, source.records.map((record) => record.source));
  return { ...contextOf(source, source.records, !withSensitive), isStatic: true };
}
