// Lists of lines. Every list sets unconfirmed records apart, and says why it is empty.

import { html, nothing, type TemplateResult } from "lit";
import { repeat } from "lit/directives/repeat.js";
import type { Category } from "../../clinical/index.ts";
import { has, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { availabilityText, standingNotice } from "../records/availability.ts";
import type { ChartContext, PortalEntry, PortalItem } from "./context.ts";
import { entryLine, itemLine } from "./entry.ts";
import type { Markup } from "./lines.ts";

export type ListName = "medications" | "allergies" | "problems" | "immunizations";

const PAGE_ENTRIES = 100;

// Lines are keyed, so that an expanded line stays expanded if a new record arrives above it.
const entryLines = (context: ChartContext, entries: PortalEntry[]): TemplateResult =>
  html`<ul class="lines">${repeat(entries, (entry) => entry.recordId, (entry) => entryLine(context, entry))}</ul>`;

export const itemLines = (context: ChartContext, items: PortalItem[]): Markup =>
  (items.length ? html`<ul class="lines">${repeat(items, (item) => item.key, (item) => itemLine(context, item))}</ul>` : nothing);

/** Says why a list is empty or incomplete. A saved page repeats the banner's limits, because its lists may be read alone. */
export function availability(context: ChartContext, kind: Category, isEmpty: boolean): Markup {
  const { source, hidesSensitive, isStatic } = context;
  if (!isStatic) return html`<cs-availability brief .source=${source} kind=${kind} .empty=${isEmpty} .filtered=${hidesSensitive}></cs-availability>`;
  const text = availabilityNote(context, kind, isEmpty);
  return text ? html`<p class="availability">${text}</p>` : nothing;
}

/** Returns the full message as text. */
export function availabilityNote({ source, hidesSensitive }: ChartContext, kind: Category, isEmpty: boolean): string {
  const isFiltered = hidesSensitive && source.availability(kind) === "complete";
  return isFiltered ? `${t("chart.sensitive.hidden")} ${standingNotice(kind)}`.trim() : availabilityText(source, kind, isEmpty);
}

const unconfirmedBox = (lines: unknown): TemplateResult => html`<div class="unconfirmed" role="group" aria-label=${t("chart.unconfirmed")}>
  <p><b>${t("chart.unconfirmed")}.</b> ${t("chart.unconfirmed.why")}</p>${lines}</div>`;

/** Renders the unconfirmed records among `entries` in a box of their own. */
export function unconfirmedEntries(context: ChartContext, entries: PortalEntry[]): Markup {
  const unconfirmed = entries.filter((entry) => !entry.confirmed);
  return unconfirmed.length ? unconfirmedBox(pagedEntries(context, unconfirmed)) : nothing;
}

export const unconfirmedItems = (context: ChartContext, items: PortalItem[]): Markup =>
  (items.length ? unconfirmedBox(itemLines(context, items)) : nothing);

/** Returns what the patient once had or took. */
export const pastItems = ({ chart }: ChartContext, name: ListName): PortalItem[] => chart[name].past.filter(({ isDenial }) => !isDenial);

/** Renders what currently applies in a reconciled list. Statements of absence follow the items that they may contradict. */
export function currentItems(context: ChartContext, name: ListName, lines: unknown = itemLines(context, context.chart[name].current)): TemplateResult {
  const { current, negated, unconfirmed, contradictions, review } = context.chart[name];
  const past = pastItems(context, name);
  const count = current.length + negated.length + unconfirmed.length;
  const onLines = new Set([...current, ...negated].flatMap((item) => item.warnings.map((warning) => warning.text)));
  return html`<div class="current">${lines}</div>
    ${contradictions.filter((text) => !onLines.has(text)).map((text) => html`<p class="contradiction" dir="auto">${text}</p>`)}
    ${negated.length ? html`<div class="negated">${has(`chart.${name}.negated`) ? html`<h3>${t(`chart.${name}.negated`)}</h3>` : nothing}
      ${itemLines(context, negated)}</div>` : nothing}
    ${!count && past.length ? html`<p class="empty">${t("chart.noCurrent", { count: past.length })}</p>` : nothing}
    ${review ? html`<p class="soft reviewed" dir="auto">${review}</p>` : nothing}
    ${unconfirmedItems(context, unconfirmed)}${availability(context, name, count + past.length === 0)}`;
}

function byDay(context: ChartContext, entries: PortalEntry[]): unknown {
  const days = Map.groupBy(entries, (entry) => (entry.date ?? entry.recorded).day);
  return repeat(days, ([day]) => day, ([day, ofDay]) => html`<h3 class="day">${day}</h3>${entryLines(context, ofDay)}`);
}

/** A long list, of which the reader requests one page after another. */
class PagedEntries extends Part {
  static override properties = { context: { attribute: false }, entries: { attribute: false }, hasDays: { attribute: false }, pages: { state: true } };
  declare context: ChartContext;
  declare entries: PortalEntry[];
  declare hasDays: boolean;
  declare pages: number;

  constructor() {
    super();
    this.pages = 1;
  }

  override render(): TemplateResult {
    const shown = this.entries.slice(0, this.pages * PAGE_ENTRIES);
    const remaining = this.entries.length - shown.length;
    return html`${(this.hasDays ? byDay : entryLines)(this.context, shown)}
      ${remaining ? html`<button class="second more" @click=${() => (this.pages += 1)}>${t("records.older", { count: remaining })}</button>` : nothing}`;
  }
}
customElements.define("cs-paged-entries", PagedEntries);

function pagedEntries(context: ChartContext, entries: PortalEntry[], hasDays = false): unknown {
  if (context.isStatic) return (hasDays ? byDay : entryLines)(context, entries);
  return html`<cs-paged-entries .context=${context} .entries=${entries} .hasDays=${hasDays}></cs-paged-entries>`;
}

/** Renders records in the given order, optionally under a heading for each day. */
export function entryList(context: ChartContext, entries: PortalEntry[], hasDays = false): TemplateResult {
  if (context.mergesOutside) return html`${entries.length ? pagedEntries(context, entries, hasDays) : nothing}`;
  const confirmed = entries.filter((entry) => entry.confirmed);
  return html`${unconfirmedEntries(context, entries)}${confirmed.length ? pagedEntries(context, confirmed, hasDays) : nothing}`;
}
