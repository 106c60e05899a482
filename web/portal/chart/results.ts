// The results table has one row for each test. A row expands to its trend and to all of its values, with the newest first.

import { html, nothing, type TemplateResult } from "lit";
import { repeat } from "lit/directives/repeat.js";
import type { Series, SeriesPoint, Test } from "../../clinical/index.ts";
import { latest } from "../../clinical/ranking.ts";
import { t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import type { ChartContext, PortalChart } from "./context.ts";
import { entryDetails } from "./entry.ts";
import { badges, dateTime, flag, levelClass, shortFlag, type Markup } from "./lines.ts";
import "./trend.ts";

const COLUMNS = ["test", "latest", "range", "date", "source", "previous"];
const HISTORY_COLUMNS = ["date", "result", "range", "source"];

const confirmedOnly = <T extends Test | Series>(series: T): T => ({ ...series, points: series.points.filter((point) => point.confirmed) });

/** Returns the chart's tests without unconfirmed values, which the lists show separately. */
export function confirmedSeries(chart: PortalChart, category: Series["category"]): Test[] {
  return chart.tests
    .filter((test) => test.category === category)
    .map((test) => ({ ...confirmedOnly(test), plots: test.plots.map(confirmedOnly).filter(({ points }) => points.length > 1) }))
    .filter((test) => test.points.length);
}

const pointValue = (point: SeriesPoint, renderFlag = flag): TemplateResult =>
  html`<bdi class="value ${levelClass(point.interpretation)}">${point.readable}</bdi>${renderFlag(point.interpretation)}${badges(point.warnings)}`;

const rangeCell = ({ referenceRange }: SeriesPoint): TemplateResult =>
  html`<td class="range" data-label=${referenceRange ? t("chart.range") : nothing}><bdi>${referenceRange}</bdi></td>`;

const header = (columns: string[]): TemplateResult =>
  html`<thead><tr>${columns.map((column) => html`<th scope="col" class=${column}>${t(`chart.${column}`)}</th>`)}</tr></thead>`;

class ResultsTable extends Part {
  static override properties = { context: { attribute: false }, series: { attribute: false } };
  declare context: ChartContext;
  declare series: Test[];

  /** The keys of the expanded rows. */
  #expanded = new Set<string>();

  override render(): TemplateResult {
    return html`<table class="results">${header(COLUMNS)}
      <tbody>${repeat(this.series, (series) => series.key, (series) => this.#test(series))}</tbody></table>`;
  }

  #toggle(key: string, label: unknown): TemplateResult {
    const toggle = () => {
      if (!this.#expanded.delete(key)) this.#expanded.add(key);
      this.requestUpdate();
    };
    return html`<button class="expand" aria-expanded=${this.#expanded.has(key)} @click=${toggle}>${label}</button>`;
  }

  #test(series: Test): TemplateResult {
    const point = latest(series);
    const previous = series.points.at(-2);
    return html`<tr data-record=${point.recordId}><th scope="row">${this.#toggle(series.key, html`<bdi>${series.title}</bdi>`)}</th>
        <td class="latest">${pointValue(point)}</td>${rangeCell(point)}
        <td class="date">${dateTime(point.date)}</td><td class="source"><bdi>${this.context.sourceName(point.source)}</bdi></td>
        <td class="previous">${previous ? html`${pointValue(previous, shortFlag)}<br>${dateTime(previous.date)}` : nothing}</td></tr>
      ${this.#expanded.has(series.key) ? html`<tr class="expanded"><td colspan=${COLUMNS.length}>${this.#history(series)}</td></tr>` : nothing}`;
  }

  #history(series: Test): TemplateResult {
    return html`<div class="history">${series.plots.length ? html`<cs-trend .series=${series.plots}></cs-trend>` : nothing}
      <table class="results values" aria-label=${series.title}>${header(HISTORY_COLUMNS)}
        <tbody>${series.points.toReversed().map((point) => this.#point(`${series.key} ${point.recordId}`, point))}</tbody></table></div>`;
  }

  #point(key: string, point: SeriesPoint): TemplateResult {
    const { context } = this;
    const entries = this.#expanded.has(key) ? [point.recordId, point.pairedRecordId ?? ""].flatMap((id) => context.chart.entry(id) ?? []) : [];
    return html`<tr data-record=${point.recordId} data-paired-record=${point.pairedRecordId ?? nothing}><th scope="row">${this.#toggle(key, dateTime(point.date))}</th>
        <td class="latest">${pointValue(point)}</td>${rangeCell(point)}<td class="source"><bdi>${context.sourceName(point.source)}</bdi></td></tr>
      ${entries.map((entry) => html`<tr class="expanded"><td colspan=${HISTORY_COLUMNS.length}><div class="details">${entryDetails(context, entry, true)}</div></td></tr>`)}`;
  }
}
customElements.define("cs-results", ResultsTable);

export const resultsTable = (context: ChartContext, series: Test[]): Markup =>
  (series.length ? html`<cs-results .context=${context} .series=${series}></cs-results>` : nothing);
