// What a patient's devices measured at home, a day at a time: the newest first, `#/measured/2026-03-02` is another one.

import { html, nothing } from "lit";
import { unitText } from "consilium-web/clinical/datatypes.ts";
import { describeResource } from "consilium-web/clinical/index.ts";
import { locale, number, recordedDay, t } from "consilium-web/portal/parts/language.js";
import "consilium-web/portal/parts/names.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { SourceController, walletSource } from "consilium-web/portal/records/index.ts";
import { clockOf, dayOf } from "./day.js";
import "./plot.js";

const GAPS_TOLD = 5;

const reading = ({ value, comparator = "" }) => `${comparator}${number(value)}`;
/** Orders "<40" before "40", and "40" before ">40". */
const rank = ({ comparator = "" }) => ["<", "<=", "", ">=", ">"].indexOf(comparator);

const nameOf = ({ code }) => describeResource({ resourceType: "Observation", code }, { locale: locale(), audience: "patient" }).title;

class Measured extends Page {
  controller = new SourceController(this, () => walletSource(this));
  /** By record: its day, or null. @type {Map<string, import("./day.js").Day | null>} */
  #days = new Map();

  view() {
    const source = walletSource(this);
    const found = source.records.filter((one) => one.resource.resourceType === "Bundle").map((entry) => ({ entry, day: this.#dayOf(entry) }))
      .filter(({ day }) => day?.measured.length).sort((one, other) => (one.day.date < other.day.date ? 1 : -1));
    const dates = [...new Set(found.map(({ day }) => day.date))];
    const date = dates.includes(this.path[0]) ? this.path[0] : dates[0];
    return html`<cs-chart-status .source=${source}></cs-chart-status>
      ${date ? this.#day(date, dates, found.filter(({ day }) => day.date === date)) : !source.loading && !source.failure ? html`<p>${t("measured.none")}</p>` : nothing}`;
  }

  /** @param {import("consilium-web/portal/records/index.ts").SourceRecord} entry */
  #dayOf({ recordId: record, original: payload }) {
    if (!this.#days.has(record)) this.#days.set(record, dayOf(payload));
    return this.#days.get(record);
  }

  #day(date, dates, those) {
    return html`
      <label>${t("measured.day")} <select @change=${(event) => (location.hash = `#/measured/${event.target.value}`)}>
        ${dates.map((one) => html`<option value=${one} ?selected=${one === date}>${recordedDay(one)}</option>`)}</select></label>
      ${those.map(({ entry, day }) => html`
        <cs-unconfirmed-actions .source=${walletSource(this)} .record=${entry}></cs-unconfirmed-actions>
        ${day.measured.map((one) => this.#measured(one, day))}
        <details class="background"><summary>${t("measured.told")}</summary>
          <p class="from"><cs-name .session=${this.session} .id=${entry.source}></cs-name></p>
          <ul>${day.told.map((line) => html`<li>${line}</li>`)}</ul></details>`)}`;
  }

  /** @param {import("./day.js").Measured} one @param {import("./day.js").Day} day */
  #measured(one, day) {
    const unit = unitText({ unit: one.unit });
    const title = one.isPressure ? t("records.plot.pressure") : nameOf(one.series[0].concept);
    const clock = (ms) => clockOf(day.offsets, ms);
    const late = one.series[0].points.filter(({ isLate }) => isLate).length;
    const rows = one.series[0].points.map(({ ms }, at) => [clock(ms), one.series.map(({ points }) => points[at]).map((point) => (point ? reading(point) : "")).join(" / ")]);
    return html`<section class="plot">
      <h2>${title}${unit ? html` <small class="soft">${unit}</small>` : nothing}</h2>
      ${one.series.map((series, at) => html`<p>${one.series.length > 1 ? `${nameOf(series.concept)}${at ? t("measured.dashed") : ""}: ` : ""}${this.#span(series.points, unit)}</p>`)}
      <cs-day-plot .one=${one} .day=${day} .called=${title}></cs-day-plot>
      ${one.gaps.length || late || one.target ? html`<ul class="marks">
        ${one.target ? html`<li>${t("measured.target", { low: one.target[0], high: one.target[1], unit })}</li>` : nothing}
        ${one.gaps.slice(0, GAPS_TOLD).map(([from, until]) => html`<li>${t("measured.gap", { from: clock(from), until: clock(until) })}</li>`)}
        ${one.gaps.length > GAPS_TOLD ? html`<li>${t("measured.gaps", { count: one.gaps.length - GAPS_TOLD })}</li>` : nothing}
        ${late ? html`<li>${t("measured.late", { count: late })}</li>` : nothing}</ul>` : nothing}
      <details><summary>${t("records.plot.table")}</summary><div class="wide" tabindex="0" role="region" aria-label=${title}><table>
        <thead><tr><th scope="col">${t("records.plot.when")}</th><th scope="col">${title}</th></tr></thead>
        <tbody>${rows.map(([when, values]) => html`<tr><td>${when}</td><td>${values} ${unit}</td></tr>`)}</tbody>
      </table></div></details>
    </section>`;
  }

  #span(points, unit) {
    const sorted = points.toSorted((a, b) => a.value - b.value || rank(a) - rank(b));
    return t("measured.span", { count: points.length, low: reading(sorted[0]), high: reading(sorted.at(-1)), unit });
  }
}
customElements.define("cs-measured", Measured);
