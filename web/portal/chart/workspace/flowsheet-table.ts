// The flowsheet's table. It has one tab stop among its values, the arrow keys move between them, and a value opens its record.

import { html, nothing, type TemplateResult } from "lit";
import { repeat } from "lit/directives/repeat.js";
import { type FlowsheetColumn, rowRange } from "../../../clinical/flowsheet.ts";
import type { SeriesPoint, Test } from "../../../clinical/index.ts";
import { isAlarming, latest, levelOf } from "../../../clinical/ranking.ts";
import { number, t } from "../../parts/language.js";
import { Part } from "../../parts/part.js";
import type { ChartContext } from "../context.ts";
import { entryDetails } from "../entry.ts";
import { entryHeading, outsideMark } from "../lines.ts";
import { dayOfValue, formatted, hasDay, isToday, shortDay, sparkline } from "./marks.ts";

const LEADING_COLUMNS = 3;
const STEPS: Record<string, [number, number]> = { ArrowLeft: [0, -1], ArrowRight: [0, 1], ArrowUp: [-1, 0], ArrowDown: [1, 0] };

export interface TableOptions {
  context: ChartContext;
  columns: FlowsheetColumn[];
  panels: [string, Test[]][];
  sinceMs: number;
  plottedKeys: string[];
  togglePlot(test: Test): void;
}

function flagLetters(point: SeriesPoint): string {
  const letter = { high: "H", low: "L", none: "A" }[point.interpretation?.direction ?? "none"];
  return isAlarming(point) ? letter.repeat(levelOf(point) === "critical" ? 2 : 1) : "";
}

const remarksOf = ({ warnings, confirmed }: SeriesPoint): string[] => warnings.filter(({ code }) => confirmed || code !== "unconfirmed").map(({ text }) => text);

class FlowsheetTable extends Part {
  static override properties = { options: { attribute: false }, openPoint: { state: true } };
  declare options: TableOptions;
  /** The key of the test, and the id of the record, whose details are open. */
  declare openPoint: [string, string] | undefined;

  override render(): TemplateResult {
    const { columns, panels } = this.options;
    const heading = (key: string, className = "") => html`<th scope="col" class=${className}>${t(`flowsheet.${key}`)}<span>${t(`flowsheet.${key}.hint`)}</span></th>`;
    return html`<table class="flowsheet" @keydown=${(event: KeyboardEvent) => this.#move(event)} @focusin=${(event: Event) => this.#setTabStop(event.target as HTMLElement)}>
      <thead><tr>${heading("test", "test")}${heading("range")}${heading("trend")}${columns.map((column) => this.#columnHeading(column))}</tr></thead>
      ${repeat(panels, ([name]) => name, ([name, tests]) => html`<tbody>
        ${name || panels.length > 1 ? html`<tr class="panel-name"><th scope="rowgroup" colspan=${columns.length + LEADING_COLUMNS}><bdi>${name || t("flowsheet.others")}</bdi></th></tr>` : nothing}
        ${repeat(tests, ({ key }) => key, (test) => this.#row(test))}</tbody>`)}</table>`;
  }

  override updated(): void {
    if (!this.querySelector('.cell[tabindex="0"]')) this.#setTabStop(this.querySelector(".cell"));
  }

  #setTabStop(cell: HTMLElement | null): void {
    if (!cell?.matches(".cell")) return;
    this.querySelector('.cell[tabindex="0"]')?.setAttribute("tabindex", "-1");
    cell.tabIndex = 0;
  }

  /** Moves to the next value in the key's direction. Upwards and downwards, that is the nearest value of the next row. */
  #move(event: KeyboardEvent): void {
    const [cell, step] = [event.target as HTMLElement, STEPS[event.key]];
    if (!step || !cell.matches(".cell")) return;
    event.preventDefault();
    const rows = [...this.querySelectorAll("tr:has(> td > .cell)")];
    const cells = [...rows[rows.indexOf(cell.closest("tr")!) + step[0]]?.querySelectorAll<HTMLElement>(".cell") ?? []];
    const distance = (other: HTMLElement) => Math.abs(other.closest("td")!.cellIndex - cell.closest("td")!.cellIndex);
    (step[1] ? cells[cells.indexOf(cell) + step[1]] : cells.toSorted((a, b) => distance(a) - distance(b))[0])?.focus();
  }

  #columnHeading({ date, source, isUndated }: FlowsheetColumn): TemplateResult {
    const { context, columns } = this.options;
    if (isUndated) return html`<th scope="col" class="sample">${t("workspace.undated")}<span><bdi>${context.sourceName(source)}</bdi></span></th>`;
    const isOfToday = hasDay(date) && isToday(date.ms);
    const needsTime = isOfToday || columns.filter((column) => column.date.day === date.day).length > 1;
    const day = !hasDay(date) || isOfToday ? shortDay(date) : formatted(date.ms, { day: "numeric", month: "short" });
    return html`<th scope="col" class="sample"><time datetime=${date.iso} title=${date.text}>${day}
      <span>${[hasDay(date) && !isOfToday && new Date(date.ms).getFullYear(), needsTime && date.time].filter(Boolean).join(" ")}</span></time><span><bdi>${context.sourceName(source)}</bdi></span></th>`;
  }

  #row(test: Test): TemplateResult {
    const { context, columns, sinceMs, plottedKeys, togglePlot } = this.options;
    const points = columns.map((column) => column.points.get(test.key));
    const openPoint = this.openPoint?.[0] === test.key ? test.points.find(({ recordId }) => recordId === this.openPoint![1]) : undefined;
    const entries = [openPoint?.recordId, openPoint?.pairedRecordId].flatMap((recordId) => context.chart.entry(recordId ?? "") ?? []);
    const newest = latest(test);
    // A test whose values are all in earlier columns still shows its latest one.
    const cells = points.some(Boolean) ? points.map((point) => (point ? this.#cell(test, point) : html`<td class="blank">–</td>`))
      : this.#cell(test, newest, columns.length, `${dayOfValue(newest)} · ${context.sourceName(newest.source)}`);
    return html`<tr><th scope="row" class="test"><label><input type="checkbox" ?disabled=${!test.plots.length} .checked=${plottedKeys.includes(test.key)} @change=${() => togglePlot(test)}>
          <span><bdi>${test.title}</bdi> <bdi class="meta">${test.unit}</bdi></span></label></th>
        <td class="range"><bdi>${rowRange(test, number)}</bdi></td><td>${sparkline(test, sinceMs)}</td>${cells}</tr>
      ${entries.map((entry) => html`<tr class="expanded"><td colspan=${columns.length + LEADING_COLUMNS}><div class="lines">
        <div class="heading">${entryHeading(context, entry)}</div><div class="details">${entryDetails(context, entry, true)}</div></div></td></tr>`)}`;
  }

  #cell(test: Test, point: SeriesPoint, span = 1, occasion = ""): TemplateResult {
    const isOpen = this.openPoint?.[0] === test.key && this.openPoint[1] === point.recordId;
    const remarks = remarksOf(point);
    const note = (letter: string, text: string) => html`<sup role="img" aria-label=${text} title=${text}>${letter}</sup>`;
    const isCorrected = ["corrected", "amended"].includes(this.options.context.chart.entry(point.recordId)?.status?.code ?? "");
    return html`<td class="${levelOf(point)} ${point.date.ms === latest(test).date.ms ? "newest" : ""} ${occasion ? "earlier" : ""}" colspan=${span} data-record=${point.recordId} data-paired-record=${point.pairedRecordId ?? nothing}>
      <button class="cell" tabindex="-1" aria-expanded=${isOpen} @click=${() => (this.openPoint = isOpen ? undefined : [test.key, point.recordId])}>
        <bdi class="value ${point.value === null ? "long" : ""}" title=${point.text}>${point.amount}</bdi><span class="flag">${isAlarming(point) ? html`<abbr title=${point.interpretation!.text}>${flagLetters(point)}</abbr>` : nothing}${
        point.isConverted ? note("u", t("flowsheet.converted", { value: point.text })) : nothing}${
        remarks.length ? note(isCorrected && remarks.length === 1 ? "c" : "*", remarks.join(", ")) : nothing}${outsideMark(point.confirmed)}</span>${occasion}</button></td>`;
  }
}
customElements.define("cs-flowsheet-table", FlowsheetTable);
