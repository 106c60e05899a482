// The templates of a chart's lines. The portal and the saved page both use them.
//
// Every string from a record is in a `<bdi>` or has `dir="auto"`, so that it keeps its own writing direction.

import { html, nothing, type TemplateResult } from "lit";
import { listedEntries, stringifyFhir, type ClinicalDate, type Interpretation, type ResultRow, type Warning } from "../../clinical/index.ts";
import { fileSummary } from "../records/file-size.ts";
import { t } from "../parts/language.js";
import { categoryLabel } from "../records/labels.ts";
import { type ChartContext, isNew, type PortalEntry, type PortalItem } from "./context.ts";

export type Markup = TemplateResult | typeof nothing;

const ARROWS = { high: "↑", low: "↓" };

export const dateTime = (date: ClinicalDate): TemplateResult => html`<time datetime=${date.iso}>${date.text}</time>`;

/** Renders warnings as labels. Their text carries the meaning, and their colour repeats it. */
export const badges = (warnings: Warning[]): TemplateResult[] =>
  warnings.map((warning) => html` <bdi class="badge ${warning.severity}" data-warning=${warning.code}>${warning.text}</bdi>`);

/** Returns the class that colours an abnormal value. */
export const levelClass = (interpretation: Interpretation | null): string => (interpretation ? `level-${interpretation.level}` : "");

/** Renders a result's flag. */
export function flag(interpretation: Interpretation | null): Markup {
  if (!interpretation) return nothing;
  const { level, direction, text } = interpretation;
  const style = level === "critical" ? "badge critical" : level === "abnormal" ? "badge warning" : "soft";
  return html` <bdi class=${style}>${direction ? html`<span aria-hidden="true">${ARROWS[direction]} </span>` : nothing}${text}</bdi>`;
}

/** Renders a flag as an arrow, for a narrow column. */
export function shortFlag(interpretation: Interpretation | null): Markup {
  if (!interpretation?.direction || interpretation.level === "critical") return flag(interpretation?.level === "normal" ? null : interpretation);
  return html` <span class=${levelClass(interpretation)} role="img" aria-label=${interpretation.text} title=${interpretation.text}
    >${ARROWS[interpretation.direction]}</span>`;
}

/** Renders the date and the source that end every line. If a record has no clinical date, the line says when it was stored. */
function provenance(context: ChartContext, entry: PortalEntry, sources: string[], withTime: boolean): TemplateResult {
  const isAdded = entry.type === "Binary" || entry.type === "Patient";
  const date = entry.date && !isAdded ? html`<time datetime=${entry.date.iso}>${withTime ? entry.date.text : entry.date.day}</time>`
    : html`${t(isAdded ? "chart.stored" : "chart.recorded")} <time datetime=${entry.recorded.iso}>${entry.recorded.day}</time>`;
  return html`${date} · <bdi class="source">${sources.map((id) => context.sourceName(id)).join(", ")}</bdi>`;
}

/** Marks a line if one of its records is new since the reader's last visit. */
const newBadge = (context: ChartContext, entries: (PortalEntry | undefined)[]): Markup =>
  (entries.some((entry) => isNew(context, entry)) ? html` <span class="badge new">${t("chart.new")}</span>` : nothing);

/** Marks what rests only on unconfirmed records. The line above the chart explains the mark once. */
export const outsideMark = (isConfirmed: boolean): Markup =>
  (isConfirmed ? nothing : html`<sup class="outside" role="img" aria-label=${t("chart.outside")} title=${t("chart.outside")}>†</sup>`);

/** Renders the warnings of a line. If the lists merge unconfirmed records, a dagger replaces the warning about that. */
export function lineBadges({ mergesOutside }: ChartContext, warnings: Warning[], isConfirmed: boolean): unknown {
  return !mergesOutside || isConfirmed ? badges(warnings) : [outsideMark(false), badges(warnings.filter(({ code }) => code !== "unconfirmed"))];
}

export function sensitiveBadges(entries: PortalEntry[]): TemplateResult[] {
  const labels = new Set(entries.map((entry) => categoryLabel(entry.record)).filter(Boolean));
  return [...labels].map((text) => html` <span class="badge private">${text}</span>`);
}

/** Renders the part of a record that is visible without a click. */
export function entryHeading(context: ChartContext, entry: PortalEntry): TemplateResult {
  const { title, readable: value, interpretation, referenceRange, voided, warnings, typeLabel } = entry;
  const isFlagged = warnings.some((warning) => warning.code === "result");
  return html`<span class="headline"><bdi class="name-of ${voided ? "voided" : ""}">${title}</bdi>
      ${value ? html`<bdi class="value ${voided ? "voided" : levelClass(interpretation)}">${value}</bdi>` : nothing}
      ${isFlagged || voided ? nothing : flag(interpretation)}${lineBadges(context, warnings, entry.confirmed)}${sensitiveBadges([entry])}${newBadge(context, [entry])}</span>
    ${referenceRange ? html`<span class="meta">${t("chart.range")}: <bdi>${referenceRange}</bdi></span>` : nothing}
    <span class="meta">${typeLabel === title ? nothing : html`${typeLabel} · `}${fileSummary(entry)}${provenance(context, entry, [entry.source], true)}</span>`;
}

/** Renders the part of a reconciled item that is visible without a click. */
export function itemHeading(context: ChartContext, item: PortalItem): TemplateResult {
  const sources = [...new Set([item.source, ...item.sources])];
  const count = listedEntries(item).length;
  const lacksDosage = item.entry.category === "medications" && !item.entry.negated && item.entries.every((entry) => !entry.value);
  return html`<span class="headline"><bdi class="name-of">${item.title}</bdi>${lineBadges(context, item.warnings, item.entry.confirmed)}${sensitiveBadges(item.entries)}${newBadge(context, item.entries)}</span>
    ${item.value ? html`<bdi class="value">${item.value}</bdi>` : lacksDosage ? html`<span class="soft">${t("chart.noDosage")}</span>` : nothing}
    ${item.note ? html`<bdi class="meta decision">${item.note}</bdi>` : nothing}
    <span class="meta">${provenance(context, item.entry, sources, false)}${count > 1
      ? html` · ${t("chart.entries", { count })}` : nothing}</span>`;
}

function resultRow(row: ResultRow, hasRanges: boolean, isExact: boolean): TemplateResult {
  const style = row.voided ? "voided" : levelClass(row.interpretation);
  return html`<tr data-record=${row.recordId}><th scope="row"><bdi class=${row.voided ? "voided" : ""}>${row.title}</bdi></th>
    <td><bdi class="value ${style}">${isExact ? row.value : row.readable}</bdi>${row.voided ? nothing : flag(row.interpretation)}${badges(row.warnings.filter(({ code }) => isExact || code !== "unconfirmed"))}</td>
    ${hasRanges ? html`<td class="soft"><bdi>${row.referenceRange}</bdi></td>` : nothing}</tr>`;
}

/** Renders the members of a panel, or the components of an observation. Only the details of a record have exact values. */
export function resultTable(entry: PortalEntry, isExact = true): Markup {
  if (!entry.results.length) return nothing;
  const hasRanges = entry.results.some((row) => row.referenceRange);
  return html`<table class="panel">
    <thead class="hidden"><tr><th scope="col">${t("chart.test")}</th><th scope="col">${t("chart.result")}</th>
      ${hasRanges ? html`<th scope="col">${t("chart.range")}</th>` : nothing}</tr></thead>
    <tbody>${entry.results.map((row) => resultRow(row, hasRanges, isExact))}</tbody></table>`;
}

/** Renders a record's status and facts, and names the elements that the description leaves out. */
export function entryFacts(entry: PortalEntry): TemplateResult {
  const { status, facts, omittedText } = entry;
  return html`<dl class="facts">
      ${status ? html`<dt>${t("chart.status")}</dt><dd class="status">${status.text}</dd>` : nothing}
      ${facts.map((fact) => html`<dt dir="auto">${fact.label}</dt><dd dir="auto">${fact.text}</dd>`)}
      <dt>${t("chart.stored")}</dt><dd>${dateTime(entry.recorded)}</dd></dl>
    ${omittedText ? html`<p class="omitted">${omittedText}</p>` : nothing}`;
}

/** Renders a record's FHIR source. */
export const sourceText = (entry: PortalEntry): TemplateResult =>
  html`<pre tabindex="0" dir="ltr">${stringifyFhir(entry.record.resource, 2)}</pre>`;
