// The content of each tab of a chart.

import { html, nothing, type TemplateResult } from "lit";
import { isOriginal } from "../../client/originals.ts";
import { mayHaveAttachments } from "../../clinical/attachments.ts";
import { categoryOf } from "../../clinical/resource-types.ts";
import { isDirective } from "../../clinical/directives.ts";
import type { Category, Series, Test } from "../../clinical/index.ts";
import { isPatientNotice } from "../../clinical/news.ts";
import { byUrgency, latest } from "../../clinical/ranking.ts";
import { has, t } from "../parts/language.js";
import { type ChartContext, type PortalEntry } from "./context.ts";
import type { Markup } from "./lines.ts";
import { availability, currentItems, entryList, itemLines, unconfirmedEntries, unconfirmedItems, type ListName } from "./lists.ts";
import { confirmedSeries, resultsTable } from "./results.ts";

export type Tab =
  | "summary" | "medications" | "allergies" | "results" | "problems" | "immunizations" | "documents" | "encounters" | "timeline";

/** Opens another tab. A page without tabs passes null. */
export type OpenTab = ((tab: Tab) => void) | null;

const SUMMARY_RESULTS = 6;
const SUMMARY_ENTRIES = 4;
/** The timeline shows these categories only on request. */
const ADMINISTRATIVE: Category[] = ["billing", "directory"];

export const isClinical = (entry: PortalEntry): boolean => !entry.nested && !ADMINISTRATIVE.includes(entry.category);

/** Returns a heading in the reader's words: a patient reads "Vaccinations" where a clinician reads "Immunizations". */
export const label = ({ audience }: ChartContext, key: string): string =>
  t(audience === "patient" && has(`chart.${key}.patient`) ? `chart.${key}.patient` : `chart.${key}`);

export function card(context: ChartContext, key: string, content: unknown, action: unknown = nothing): TemplateResult {
  return html`<section class="card" data-section=${key}><header><h2>${label(context, key)}</h2>${action}</header>${content}</section>`;
}

const isResult = (category: Category): boolean => category === "results" || category === "vitals";

export const ofCategory = ({ chart }: ChartContext, category: Category): PortalEntry[] => chart.category(category).filter((entry) => !entry.nested);

export const optionalCard = (context: ChartContext, key: string, entries: PortalEntry[]): Markup =>
  (entries.length ? card(context, key, entryList(context, entries)) : nothing);

const mayBeDocument = ({ resource }: PortalEntry["record"]): boolean =>
  categoryOf(resource) === "documents" || resource.resourceType === "ImagingStudy" || mayHaveAttachments(resource);

/** Returns documents, imaging studies, and reports that have a file. A day's readings are listed with the results.
 * A feed stores an original with every message, so those come last. */
const documents = ({ chart, audience }: ChartContext): PortalEntry[] =>
  chart.entriesWhere(mayBeDocument).filter((entry) => !entry.nested && (audience === "patient" || !isPatientNotice(entry))
    && (entry.category === "documents" || entry.type === "ImagingStudy" || (entry.attachments.length && entry.category !== "vitals")))
    .toSorted((first, second) => Number(isOriginal(first.record.resource)) - Number(isOriginal(second.record.resource)));

const completeList = (context: ChartContext, kind: Category, entries: PortalEntry[], hasDays = false): TemplateResult =>
  html`${entryList(context, entries, hasDays)}${availability(context, kind, !entries.length)}`;

function reconciled(context: ChartContext, name: ListName, action: unknown): TemplateResult {
  const { past = [], denied = [] } = Object.groupBy(context.chart[name].past, ({ isDenial }) => (isDenial ? "denied" : "past"));
  return html`${card(context, `${name}.current`, currentItems(context, name), action)}
    ${past.length ? card(context, `${name}.past`, itemLines(context, past)) : nothing}${denied.length ? card(context, "denied", itemLines(context, denied)) : nothing}`;
}

/** Renders the first few entries, and counts the others. */
function newest(context: ChartContext, kind: Category, entries: PortalEntry[]): TemplateResult {
  const valid = entries.filter((entry) => !entry.voided);
  return html`${entryList(context, valid.slice(0, SUMMARY_ENTRIES))}${remainder(valid.length - SUMMARY_ENTRIES)}${availability(context, kind, !valid.length)}`;
}

const remainder = (count: number): Markup => (count > 0 ? html`<p class="empty">${t("chart.more", { count })}</p>` : nothing);

/** Renders the latest value of the first few tests, and of every test whose latest value is critical or abnormal. */
function latestResults(context: ChartContext, category: Series["category"]): TemplateResult {
  const series = confirmedSeries(context.chart, category);
  const all = category === "results" ? byUrgency(series) : series;
  const shown = all.filter((one, index) => index < SUMMARY_RESULTS || ["critical", "abnormal"].includes(latest(one).interpretation?.level ?? ""));
  const entries = ofCategory(context, category);
  if (!all.length) return newest(context, category, entries);
  return html`${resultsTable(context, shown)}${remainder(all.length - shown.length)}${unconfirmedEntries(context, entries)}
    ${availability(context, category, false)}`;
}

export function bannerItems(context: ChartContext, key: "flags" | "devices"): Markup {
  const items = context.chart.banner[key];
  if (!items.length) return nothing;
  if (context.mergesOutside) return card(context, key, itemLines(context, items));
  return card(context, key, html`${itemLines(context, items.filter((item) => item.entry.confirmed))}
    ${unconfirmedItems(context, items.filter((item) => !item.entry.confirmed))}`);
}

/** Renders what currently applies. The three columns become one on a narrow screen. */
export function summary(context: ChartContext, openTab: OpenTab): TemplateResult {
  const { chart, isStatic } = context;
  const linked = (tab: Tab, key: string, content: unknown) => card(context, key, content, openTab
    ? html`<button class="link" aria-label="${t("chart.all")}: ${label(context, key)}" @click=${() => openTab(tab)}>${t("chart.all")}</button>` : nothing);
  const list = (name: ListName) => linked(name, `${name}.current`, currentItems(context, name));
  const upcoming = optionalCard(context, "upcoming", chart.upcoming);
  const family = optionalCard(context, "family", ofCategory(context, "family").filter((entry) => !entry.voided));
  const [flags, devices] = [bannerItems(context, "flags"), bannerItems(context, "devices")];
  // A saved page continues with every record, so its summary has only the reconciled lists.
  if (isStatic) return html`${[flags, list("allergies"), list("medications"), list("problems"), devices, list("immunizations")]}`;
  const results = linked("results", "results.latest", latestResults(context, "results"));
  const vitals = ofCategory(context, "vitals").length ? linked("results", "vitals", latestResults(context, "vitals")) : nothing;
  const files = linked("documents", "documents", newest(context, "documents", documents(context)));
  const columns = [[list("medications"), upcoming, files, list("immunizations")], [list("allergies"), list("problems"), flags, devices, family], [results, vitals]];
  return html`<div class="columns">${columns.map((cards) => html`<div>${cards}</div>`)}</div>`;
}

/** Renders the results that no table of `tests` shows, and the orders. */
export function reportsAndOrders(context: ChartContext, tests: Test[]): TemplateResult {
  const tabulated = new Set(tests.flatMap((series) => series.points.flatMap((point) => [point.recordId, point.pairedRecordId])));
  const reports = context.chart.entries.filter(({ category, type, confirmed, nested, recordId }) => !nested && !tabulated.has(recordId)
    && (context.mergesOutside ? type === "ImagingStudy" || isResult(category) : confirmed && isResult(category)));
  const requests = ofCategory(context, "care").filter(({ type, record }) => type === "ServiceRequest" && !isDirective(record.resource));
  return html`${optionalCard(context, "reports", reports)}${optionalCard(context, "orders", requests)}`;
}

function results(context: ChartContext): TemplateResult {
  const { chart } = context;
  const [tests, vitals] = [byUrgency(confirmedSeries(chart, "results")), confirmedSeries(chart, "vitals")];
  const entries = chart.entries.filter((entry) => isResult(entry.category));
  if (!entries.length) return html`${card(context, "results", availability(context, "results", true))}${reportsAndOrders(context, [])}`;
  return html`${unconfirmedEntries(context, entries.filter((entry) => !entry.nested))}
    ${tests.length ? card(context, "tests", resultsTable(context, tests)) : nothing}
    ${vitals.length ? card(context, "vitals", resultsTable(context, vitals)) : nothing}
    ${reportsAndOrders(context, [...tests, ...vitals])}${availability(context, "results", false)}`;
}

function problems(context: ChartContext, action: unknown): TemplateResult {
  return html`${reconciled(context, "problems", action)}
    ${(["procedures", "care", "family"] as const).map((category) => optionalCard(context, category, ofCategory(context, category)))}`;
}

function encounters(context: ChartContext): TemplateResult {
  const { upcoming } = context.chart;
  return html`${optionalCard(context, "upcoming", upcoming)}${card(context, "encounters", completeList(context, "encounters", ofCategory(context, "encounters")))}
    ${optionalCard(context, "appointments", ofCategory(context, "appointments").filter((entry) => !upcoming.includes(entry)))}`;
}

/** Renders records by day. Without a category, it leaves out bills and directory entries, and offers them in its filter. */
export function timeline(context: ChartContext, category: Category | "", choose: (category: Category | "") => void): TemplateResult {
  const { chart } = context;
  const categories = Map.groupBy(chart.entries.filter((entry) => !entry.nested), (entry) => entry.category);
  const entries = category ? categories.get(category) ?? [] : chart.entries.filter(isClinical);
  const options = [...categories].map(([name, all]) => ({ name, text: `${chart.categoryLabel(name)} (${all.length})` }));
  const filter = html`<label class="filter">${t("chart.filter")}
    <select @change=${(event: Event) => choose((event.target as HTMLSelectElement).value as Category | "")}>
      <option value="">${t("chart.filter.clinical")}</option>
      ${options.toSorted((a, b) => a.text.localeCompare(b.text)).map(({ name, text }) => html`<option value=${name} .selected=${name === category}>${text}</option>`)}
    </select></label>`;
  return card(context, "timeline", completeList(context, "other", entries, true), filter);
}

/** Renders the records that match a query. */
export function searchResults(context: ChartContext, query: string): TemplateResult {
  const found = context.chart.search(query);
  return card(context, "found", html`<p class="empty" role="status">${t("chart.matches", { count: found.length })}</p>
    ${entryList(context, found)}${availability(context, "other", false)}`);
}

/** Renders a tab that has no state of its own. `action` stands beside the heading of a reconciled list. */
export function section(context: ChartContext, tab: Exclude<Tab, "summary" | "timeline">, action: unknown = nothing): TemplateResult {
  if (tab === "results") return results(context);
  if (tab === "problems") return problems(context, action);
  if (tab === "encounters") return encounters(context);
  if (tab === "documents") return card(context, "documents", completeList(context, "documents", documents(context)));
  return reconciled(context, tab, action);
}

/** Renders every record for a saved page. */
export const allRecords = (context: ChartContext): TemplateResult => card(context, "timeline", completeList(context, "other", context.chart.entries, true));
