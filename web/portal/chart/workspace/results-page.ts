// The staff's *Results*: the flowsheet with its filters, the plots of the ticked tests, and the results that wait in the inbox.

import { html, nothing, type TemplateResult } from "lit";
import { repeat } from "lit/directives/repeat.js";
import { DAY_MS } from "../../../clinical/calendar.ts";
import { fold } from "../../../clinical/elements.ts";
import { buildFlowsheet, columnsOf, type Flowsheet } from "../../../clinical/flowsheet.ts";
import type { Series, Test } from "../../../clinical/index.ts";
import { latest, leadingPoint } from "../../../clinical/ranking.ts";
import { dischargeMs, isStay } from "../../../clinical/stays.ts";
import type { Item } from "../../inbox/api.ts";
import { actionButton } from "../../parts/action-button.ts";
import { t } from "../../parts/language.js";
import { Part } from "../../parts/part.js";
import type { ChartContext } from "../context.ts";
import { availability } from "../lists.ts";
import { reportsAndOrders } from "../sections.ts";
import type { Mark } from "../trend.ts";
import "../trend.ts";
import { link, rankedMedicines, testsOf } from "./cards.ts";
import "./flowsheet-table.ts";
import type { TableOptions } from "./flowsheet-table.ts";
import { dayAt, flagWord, shortDay } from "./marks.ts";
import type { OpenItems } from "./open-items.ts";

const PARTS = ["results", "vitals", "reports"] as const;
export type ResultsPart = (typeof PARTS)[number];
const PERIOD_DAYS = { quarter: 92, year: 366, all: Infinity };
type Period = keyof typeof PERIOD_DAYS;
const PAGE_COLUMNS = 12;
const DEFAULT_PLOTS = 2;
const CHANGES_MAX = 6;
const MARKS_MAX = 2;

class ResultsPage extends Part {
  static override properties = {
    context: { attribute: false }, openItems: { attribute: false }, section: {},
    ...Object.fromEntries(["period", "query", "isAbnormalOnly", "columnCount", "tickedKeys"].map((name) => [name, { state: true }])),
  };

  declare context: ChartContext;
  declare openItems: OpenItems | undefined;
  declare section: ResultsPart;
  /** Until the reader chooses, the period is the shortest that has two samples. */
  declare period: Period | undefined;
  declare query: string;
  declare isAbnormalOnly: boolean;
  declare columnCount: number;
  /** Until the reader ticks a test, the plots show the most urgent ones. */
  declare tickedKeys: string[] | undefined;

  constructor() {
    super();
    Object.assign(this, { section: "results", query: "", isAbnormalOnly: false, columnCount: PAGE_COLUMNS });
  }

  override render(): TemplateResult {
    const { context, section } = this;
    const choose = (part: ResultsPart) => Object.assign(this, { section: part, tickedKeys: undefined, period: undefined, query: "" });
    const parts = html`<h2>${t("chart.results")}</h2><div class="segments" role="group" aria-label=${t("flowsheet.parts")}>${PARTS.map((part) =>
      html`<button aria-pressed=${part === section} @click=${() => choose(part)}>${t(`flowsheet.part.${part}`)}</button>`)}</div>`;
    if (section === "reports") {
      return html`<div class="results-bar">${parts}</div>${reportsAndOrders(context, context.chart.flowsheet)}<p class="no-reports soft">${t("availability.noneShown")}</p>`;
    }
    const all = testsOf(context, section);
    const words = fold(this.query).split(" ");
    const tests = all.filter(({ title }) => words.every((word) => fold(title).includes(word)));
    const period = this.query.trim() ? "all" : this.period ?? defaultPeriod(all);
    const sinceMs = Date.now() - PERIOD_DAYS[period] * DAY_MS;
    const sheet = buildFlowsheet(context.chart, tests, sinceMs, this.isAbnormalOnly);
    const shownTests = sheet.panels.flatMap(([, members]) => members);
    const plottedKeys = this.tickedKeys ?? shownTests.filter(({ plots }) => plots.length).slice(0, DEFAULT_PLOTS).map(({ key }) => key);
    const plots = all.filter(({ key }) => plottedKeys.includes(key)).toSorted((a, b) => plottedKeys.indexOf(a.key) - plottedKeys.indexOf(b.key));
    return html`<div class="results-page"><div class="results-bar">${parts}${this.#filters(period)}</div>
      <input type="search" dir="auto" autocomplete="off" aria-label=${t("flowsheet.find")} placeholder=${t("flowsheet.find")} .value=${this.query}
        @input=${(event: Event) => (this.query = (event.target as HTMLInputElement).value)}>
      <section class="card" data-section="tests">${shownTests.length ? this.#table(sheet, sinceMs, plottedKeys) : all.length ? html`<p class="empty">${t("flowsheet.noMatch")}</p>` : nothing}
        ${availability(context, section, !all.length)}${this.#footer(tests, sheet, sinceMs)}</section>
      <div class="card plots">${this.#waitingItem()}${repeat(plots, ({ key }) => key, (test) => this.#plot(test, sinceMs))}${this.#changes(sinceMs)}</div></div>`;
  }

  #filters(period: Period): TemplateResult {
    return html`<label class="check"><input type="checkbox" .checked=${this.isAbnormalOnly} @change=${() => (this.isAbnormalOnly = !this.isAbnormalOnly)}>${t("flowsheet.abnormalOnly")}</label>
      <select aria-label=${t("flowsheet.period")} ?disabled=${Boolean(this.query.trim())} @change=${(event: Event) => (this.period = (event.target as HTMLSelectElement).value as Period)}>
        ${Object.keys(PERIOD_DAYS).map((name) => html`<option value=${name} .selected=${name === period}>${t(`flowsheet.period.${name}`)}</option>`)}</select>`;
  }

  #table({ columns, panels }: Flowsheet, sinceMs: number, plottedKeys: string[]): TemplateResult {
    const togglePlot = ({ key }: Test) => (this.tickedKeys = plottedKeys.includes(key) ? plottedKeys.filter((other) => other !== key) : [...plottedKeys, key]);
    const options: TableOptions = {
      context: this.context, panels, sinceMs, plottedKeys, togglePlot, columns: columns.filter(({ date }) => date.ms >= sinceMs).slice(0, this.columnCount),
    };
    return html`<cs-flowsheet-table .options=${options}></cs-flowsheet-table>`;
  }

  /** Renders the legend, and counts the samples that the period or the page leaves out. */
  #footer(tests: Test[], { columns }: Flowsheet, sinceMs: number): unknown {
    if (!tests.length) return nothing;
    const inPeriod = columns.filter(({ date }) => date.ms >= sinceMs).length;
    const earlier = [...columns.slice(this.columnCount, inPeriod), ...columnsOf(tests).filter(({ date }) => date.ms < sinceMs)];
    const showEarlier = () => Object.assign(this, { columnCount: Math.min(inPeriod, this.columnCount) + PAGE_COLUMNS }, inPeriod > this.columnCount ? {} : { period: "all" });
    return html`<footer><p class="legend">${["bold", "HH", "H", "L", "A", "c", "u", "*"].map((mark) =>
      html`<span><b>${mark === "bold" ? t("flowsheet.bold") : mark}</b> ${t(`flowsheet.legend.${mark}`)}</span>`)}</p>
      ${earlier.length ? link(t("flowsheet.earlier", { count: earlier.length, year: earlier.at(-1)!.date.iso.slice(0, 4) }), showEarlier) : nothing}</footer>`;
  }

  #plot(test: Test, sinceMs: number): unknown {
    const inPeriod = test.plots.map((series): Series => ({ ...series, points: series.points.filter(({ date }) => date.ms >= sinceMs) }));
    const series = inPeriod.every(({ points }) => points.filter(({ value }) => value !== null).length > 1) ? inPeriod : test.plots;
    const marks = rankedMedicines(this.context).filter(({ state }) => state === "added").slice(0, MARKS_MAX)
      .map(({ item }): Mark => ({ ms: item.date.ms, label: t("flowsheet.added", { name: item.title.replace(/ \d.*/s, "") }) }));
    const point = leadingPoint(test);
    return series.length ? html`<section><header><h3><bdi>${test.title}</bdi></h3><bdi class="meta">${test.unit}</bdi>
      <span class="row-end"><b><bdi>${point.amount}</bdi></b>${flagWord(point)}</span></header><cs-trend .series=${series} .marks=${marks}></cs-trend></section>` : nothing;
  }

  /** Lists the stays and the changes of medicines that may explain a trend. */
  #changes(sinceMs: number): unknown {
    const { chart, sourceName } = this.context;
    const stays = chart.category("encounters").filter((entry) => isStay(entry) && entry.date && (dischargeMs(entry) ?? entry.sortMs) >= sinceMs).map((stay) => {
      const [start, endMs] = [shortDay(stay.date!), dischargeMs(stay)];
      return { ms: stay.sortMs, text: t("flowsheet.stay", { name: sourceName(stay.source) }), when: endMs && dayAt(endMs) !== start ? t("workspace.period", { start, end: dayAt(endMs) }) : start };
    });
    const medicines = rankedMedicines(this.context).filter(({ state }) => state === "added" || state === "changed")
      .map(({ item, state }) => ({ ms: item.date.ms, text: t(`flowsheet.${state}`, { name: item.title }), when: shortDay(item.date) }));
    const changes = [...stays, ...medicines].toSorted((a, b) => b.ms - a.ms);
    return changes.length ? html`<section><h3>${t("flowsheet.changes")}</h3><ul>${changes.slice(0, CHANGES_MAX).map(({ text, when }) => html`<li><bdi>${text}</bdi><span>${when}</span></li>`)}</ul>
      ${changes.length > CHANGES_MAX ? html`<p class="meta">${t("chart.more", { count: changes.length - CHANGES_MAX })}</p>` : nothing}</section>` : nothing;
  }

  /** Offers the first result in the inbox. It repeats every value that is not normal, because the filters may hide it in the table. */
  #waitingItem(): unknown {
    const isAboutResults = ({ parts, application }: Item) => !application && parts.length > 0
      && parts.every(({ record }) => ["results", "vitals"].includes(this.context.chart.entry(record)?.category ?? ""))
      // This line cannot show a report's file, so such an item stays in the inbox.
      && parts.every(({ value, flag, needs_reading: needsReading }) => value || !(flag || needsReading));
    const item = this.openItems?.items.find(isAboutResults);
    if (!item) return nothing;
    const { normal = [], others = [] } = Object.groupBy(item.parts.filter(({ value, change }) => value || change), ({ level, change }) => (level === "normal" && !change ? "normal" : "others"));
    const values = others.map(({ title, value, flag, change }) => [title, value, flag, change && `(${t(`flowsheet.change.${change}`)})`].filter(Boolean).join(" "));
    const subject = `${item.order || item.parts[0].title}, ${dayAt(item.parts[0].time_ms || item.changed_ms)}`;
    return html`<section class="waiting"><p><b>${t("flowsheet.waiting", { name: subject })}</b> <bdi class="meta">${[...values, ...(normal.length ? [t("flowsheet.normalCount", { count: normal.length })] : [])].join(" · ")}</bdi></p>
      ${actionButton({ label: t("flowsheet.acknowledge"), subject, run: (key) => this.openItems!.acknowledge(item, key) })}</section>`;
  }
}
customElements.define("cs-results-page", ResultsPage);

function defaultPeriod(tests: Test[]): Period {
  const daysOfTests = (sinceMs: number) => new Set(tests.flatMap(({ points }) => points.filter(({ date }) => date.ms >= sinceMs).map(({ date }) => date.day))).size;
  // A period must not hide a test whose latest value is critical.
  const hidesCritical = (sinceMs: number) => tests.some((test) => latest(test).date.ms < sinceMs && leadingPoint(test).interpretation?.level === "critical");
  return (["quarter", "year"] as const).find((period) => {
    const sinceMs = Date.now() - PERIOD_DAYS[period] * DAY_MS;
    return daysOfTests(sinceMs) > 1 && !hidesCritical(sinceMs);
  }) ?? "all";
}
