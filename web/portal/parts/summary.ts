// Layouts for the details of one item and for a page's key figures.

import { html, nothing, type TemplateResult } from "lit";
import type { Tone } from "./tag.ts";

/** Renders pairs of a label and a value. It omits a pair whose value is null, undefined or empty. */
export const summaryList = (rows: [label: string, value: unknown][]): TemplateResult => html`<dl class="summary-list">
  ${rows.map(([label, value]) => ((value ?? "") === "" ? nothing : html`<div><dt>${label}</dt><dd>${value}</dd></div>`))}</dl>`;

/** Renders a row of key figures, such as the number of open alerts. */
export const keyFigures = (figures: { label: string; value: string; tone?: Tone }[]): TemplateResult => html`<dl class="key-figures">
  ${figures.map(({ label, value, tone = "neutral" }) => html`<div class="tone-${tone}"><dt>${label}</dt><dd>${value}</dd></div>`)}</dl>`;

/** Renders the link from a detail view back to its worklist. */
export const backLink = (href: string, text: string): TemplateResult => html`<a class="back-link" href=${href}>${text}</a>`;

/** Renders a bulleted list. Without lines it renders an empty string, which `summaryList` omits. */
export const bullets = (lines: string[]): unknown => (lines.length ? html`<ul>${lines.map((line) => html`<li>${line}</li>`)}</ul>` : "");
