// The first card of the home page: the notices and records that have arrived since the patient's last visit on this device.

import { html, nothing, type TemplateResult } from "lit";
import "../pages/notices.js";
import { t } from "../parts/language.js";
import type { ChartSource } from "../records/source.ts";
import type { ChartContext } from "./context.ts";
import { entryList } from "./lists.ts";
import { isClinical } from "./sections.ts";

/** A longer list of new records starts collapsed, so that medicines and allergies stay on the first screen. */
const EXPANDED_RECORDS_MAX = 2;

/** The time of the newest record of the previous visit. It stays the same until the next login. */
const previousVisits = new WeakMap<ChartSource, number>();

/** Returns the mark of the previous visit, and stores the mark for the next one. */
function markVisit(source: ChartSource): number {
  const key = `consilium.seen-records.${source.patient}`;
  try {
    const storedMs = Number(localStorage.getItem(key)) || 0;
    if (!previousVisits.has(source)) previousVisits.set(source, storedMs);
    const newestMs = source.records.reduce((newest, record) => Math.max(newest, record.recordedMs), 0);
    if (!source.loading && newestMs > storedMs) localStorage.setItem(key, String(newestMs));
  } catch {
    // If the browser stores nothing, every record counts as new.
  }
  return previousVisits.get(source) ?? 0;
}

export function news(context: ChartContext): TemplateResult {
  const { chart, source } = context;
  const sinceMs = markVisit(source);
  const added = chart.entries.filter((entry) => isClinical(entry) && !entry.record.link && entry.record.recordedMs > sinceMs);
  const records = added.length <= EXPANDED_RECORDS_MAX ? entryList(context, added)
    : html`<cs-disclosure .heading=${t("chart.news.records", { count: added.length })} .content=${() => entryList(context, added)}></cs-disclosure>`;
  return html`<section class="card news" data-section="news">
    <header><h2>${t("chart.news")}</h2><a href="#/access">${t("access.nav")}</a></header>
    <cs-notices .session=${source.session} .patient=${source.patient} .isBrief=${true}></cs-notices>
    ${records}${added.length || source.loading || source.failure ? nothing : html`<p class="empty">${t("chart.news.none")}</p>`}</section>`;
}
