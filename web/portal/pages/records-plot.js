// What has numbers, drawn over time; and the same as a table, for who does not see it.

import { html, nothing } from "lit";
import uPlot from "uplot";
import { language, number, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { seriesOf } from "./records-series.js";
import { dateOf, measured, nameOf, unitOf } from "./records-words.js";

const HEIGHT = 260;

class Plot extends Part {
  static properties = { entries: { attribute: false }, chosen: { state: true } };

  #drawn = null;
  #watch = new ResizeObserver(() => this.#fit());
  #scheme = matchMedia("(prefers-color-scheme: dark)");
  #recoloured = () => this.#draw();

  constructor() {
    super();
    /** @type {import("./records-reading.js").Entry[]} */
    this.entries = [];
    this.chosen = "";
    /** @type {ReturnType<typeof seriesOf>} */
    this.all = [];
  }

  connectedCallback() {
    super.connectedCallback();
    this.#scheme.addEventListener("change", this.#recoloured);
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    this.#scheme.removeEventListener("change", this.#recoloured);
    this.#watch.disconnect();
    this.#drawn?.destroy();
  }

  willUpdate(changed) {
    if (changed.has("entries")) this.all = seriesOf(this.entries.map((one) => one.facts));
  }

  get #one() {
    return this.all.find((one) => idOf(one) === this.chosen) ?? this.all[0];
  }

  render() {
    const one = this.#one;
    if (!one) return nothing;
    const rows = one.series.flatMap((series) => series.points.map((point) => ({ series, point }))).sort((a, b) => b.point.ms - a.point.ms);
    const undrawn = rows.filter(({ point }) => point.value === null).map(({ point }) => `${measured(point.quantity)} (${dateOf(point.date)})`);
    return html`<section class="plot">
      <label>${t("records.plot")} <select @change=${(event) => (this.chosen = event.target.value)}>
        ${this.all.map((each) => html`<option value=${idOf(each)} ?selected=${each === one}>${titleOf(each)}</option>`)}</select></label>
      <div class="drawing" role="img" aria-label=${t("records.plot.label", { what: titleOf(one) })}></div>
      ${undrawn.length ? html`<p>${t("records.plot.undrawn", { results: undrawn.join("; ") })}</p>` : nothing}
      <details><summary>${t("records.plot.table")}</summary><div class="wide" tabindex="0" role="region" aria-label=${titleOf(one)}><table>
        <thead><tr><th scope="col">${t("records.plot.when")}</th><th scope="col">${titleOf(one)}</th></tr></thead>
        <tbody>${rows.map(({ series, point }) => html`<tr><td>${dateOf(point.date)}</td>
          <td>${one.series.length > 1 ? `${nameOf(series.concept)}: ` : ""}${measured(point.quantity)}</td></tr>`)}</tbody>
      </table></div></details>
    </section>`;
  }

  updated() {
    this.#draw();
  }

  #draw() {
    this.#drawn?.destroy();
    this.#drawn = null;
    const place = /** @type {HTMLElement} */ (this.querySelector(".drawing"));
    if (!place) return;
    const { series } = this.#one;
    const style = getComputedStyle(place);
    const [ink, line] = [style.color, style.borderColor];
    const data = uPlot.join(/** @type {any} */ (series.map(({ points }) => [points.map(({ ms }) => ms / 1000), points.map(({ value }) => value)])));
    const axis = { stroke: ink, grid: { stroke: line, width: 1 }, ticks: { show: false }, font: `13px ${style.fontFamily}` };
    this.#drawn = new uPlot({
      width: place.clientWidth, height: HEIGHT, padding: [8, 36, 0, 0], legend: { show: false }, cursor: { show: false },
      series: [{}, ...series.map((_, at) => ({ stroke: style.accentColor, width: 2, dash: at ? [6, 4] : [], spanGaps: true, points: { show: true, size: 6, fill: style.accentColor } }))],
      axes: [
        { ...axis, space: 90, values: (_, ticks) => ticks.map((s) => short(s * 1000, ticks)) },
        { ...axis, size: 56, values: (_, ticks) => ticks.map((one) => number(one)) },
      ],
    }, data, place);
    this.#watch.disconnect();
    this.#watch.observe(place);
  }

  #fit() {
    const place = this.querySelector(".drawing");
    if (place && this.#drawn && place.clientWidth !== this.#drawn.width) this.#drawn.setSize({ width: place.clientWidth, height: HEIGHT });
  }
}

const idOf = ({ name, series }) => `${name} ${series[0].code}`;

/** @param {ReturnType<typeof seriesOf>[number]} drawn */
const titleOf = ({ name, series: [{ concept, unit }] }) =>
  `${name === "pressure" ? t("records.plot.pressure") : nameOf(concept)}${unitOf(unit) ? ` (${unitOf(unit)})` : ""}`;

// As much of a date as tells the ticks apart.
function short(ms, ticks) {
  const isLong = ticks.length > 1 && ticks[1] - ticks[0] >= 27 * 86_400;
  const how = isLong ? /** @type {const} */ ({ year: "numeric", month: "short" }) : /** @type {const} */ ({ day: "numeric", month: "short" });
  return new Intl.DateTimeFormat(language(), how).format(ms);
}

customElements.define("cs-plot", Plot);
