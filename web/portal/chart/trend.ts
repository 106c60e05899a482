// `<cs-trend>` plots results over time, with their reference range as a band. The table beside it has the same values.

import { html, type TemplateResult } from "lit";
import uPlot from "uplot";
import type { Series } from "../../clinical/index.ts";
import { locale, number, t } from "../parts/language.js";
import { PlotElement } from "../parts/plot-element.ts";

const HEIGHT_PX = 220;
const COMPACT_HEIGHT_PX = 160;
const DAY_S = 86_400;

export interface Mark {
  ms: number;
  label: string;
}

const plotted = (series: Series) => series.points.filter((point) => point.value !== null && ["day", "time"].includes(point.date.precision));

/** Formats as much of each tick's date as distinguishes it from the next. */
function tickLabels(ticks: number[], stepS: number): string[] {
  const format: Intl.DateTimeFormatOptions = stepS < DAY_S ? { day: "numeric", month: "short", hour: "2-digit", minute: "2-digit" }
    : stepS < 27 * DAY_S ? { day: "numeric", month: "short" } : { year: "numeric", month: stepS < 360 * DAY_S ? "short" : undefined };
  const formatter = new Intl.DateTimeFormat(locale(), format);
  return ticks.map((seconds) => formatter.format(seconds * 1000));
}

/** Shades each point's reference range up to halfway to its neighbours, because laboratories use different ranges. */
function drawRanges(plot: uPlot, series: Series, colour: string): void {
  const { left, top, width, height } = plot.bbox;
  const points = plotted(series);
  const xs = points.map((point) => plot.valToPos(point.date.ms / 1000, "x", true));
  const edge = (index: number) => (index === 0 ? left : index === xs.length ? left + width : Math.round((xs[index - 1] + xs[index]) / 2));
  plot.ctx.save();
  plot.ctx.fillStyle = colour;
  points.forEach(({ low, high }, index) => {
    if (low === null && high === null) return;
    const upper = high === null ? top : plot.valToPos(high, "y", true);
    const lower = low === null ? top + height : plot.valToPos(low, "y", true);
    plot.ctx.fillRect(edge(index), upper, edge(index + 1) - edge(index), lower - upper);
  });
  plot.ctx.restore();
}

/** Draws a dashed line for each mark inside the plot, and names it on the side that has more room. */
function drawMarks(plot: uPlot, marks: Mark[], colour: string, font: string): void {
  const { ctx, bbox: { left, top, width, height } } = plot;
  ctx.save();
  Object.assign(ctx, { strokeStyle: colour, fillStyle: colour, lineWidth: uPlot.pxRatio, font: `${12 * uPlot.pxRatio}px ${font}`, textBaseline: "top" });
  ctx.setLineDash([3 * uPlot.pxRatio, 3 * uPlot.pxRatio]);
  marks.map(({ ms, label }) => ({ x: plot.valToPos(ms / 1000, "x", true), label })).filter(({ x }) => x >= left && x <= left + width).forEach(({ x, label }, index) => {
    const isLeft = x > left + width / 2;
    ctx.stroke(new Path2D(`M${x} ${top}v${height}`));
    ctx.textAlign = isLeft ? "right" : "left";
    ctx.fillText(label, x + (isLeft ? -5 : 5) * uPlot.pxRatio, top + index * 14 * uPlot.pxRatio, width / 1.5);
  });
  ctx.restore();
}

class Trend extends PlotElement {
  static override properties = { series: { attribute: false }, marks: { attribute: false } };
  declare series: Series[];
  /** Times to mark with a dashed line, such as the start of a medicine. A plot with this property is compact. */
  declare marks: Mark[] | undefined;

  override render(): TemplateResult {
    const [{ groupTitle, unit }] = this.series;
    const all = this.series.flatMap((series) => series.points);
    const drawn = this.series.flatMap(plotted);
    const notes = [
      unit && !this.marks && t("chart.trend.unit", { unit }),
      !this.marks && drawn.some((point) => point.low !== null || point.high !== null) && t("chart.trend.band"),
      this.series.length > 1 && t("chart.trend.dashed", { name: this.series[1].title }),
      drawn.length < all.length && t("chart.trend.undrawn", { count: all.length - drawn.length }),
    ];
    return html`<div class="drawing" dir="ltr" role="img" aria-label=${t("records.plot.label", { what: groupTitle })}></div>
      <p class="meta">${notes.filter(Boolean).join(" ")}</p>`;
  }

  protected describe(style: CSSStyleDeclaration, axis: uPlot.Axis): [Omit<uPlot.Options, "width">, uPlot.AlignedData] {
    const tables = this.series.map(plotted).map((points): uPlot.AlignedData => [points.map(({ date }) => date.ms / 1000), points.map(({ value }) => value)]);
    const extent = this.series.flatMap(plotted).flatMap(({ value, low, high }) => [value, low, high]).filter((value) => value !== null);
    return [{
      height: this.marks ? COMPACT_HEIGHT_PX : HEIGHT_PX, padding: [10, this.marks ? 22 : 44, 0, 0],
      scales: { y: { range: () => uPlot.rangeNum(Math.min(...extent), Math.max(...extent), 0.1, true) } },
      series: [{}, ...tables.map((_, index) => ({
        stroke: style.accentColor, width: 2, dash: index ? [6, 4] : [], spanGaps: true, points: { show: true, size: 7, fill: style.accentColor },
      }))],
      axes: [
        { ...axis, size: 30, space: (_plot, _axis, firstS, lastS) => (lastS - firstS < 7 * DAY_S ? 100 : this.marks && lastS - firstS > 720 * DAY_S ? 35 : 60),
          values: (_plot, ticks, _axis, _space, step) => tickLabels(ticks, step) },
        { ...axis, size: this.marks ? 46 : 56, values: (_plot, ticks) => ticks.map((tick) => number(tick)) },
      ],
      hooks: { drawClear: [(plot) => this.series.forEach((series) => drawRanges(plot, series, style.outlineColor))],
        draw: [(plot) => drawMarks(plot, this.marks ?? [], style.caretColor, style.fontFamily)] },
    }, tables.length === 1 ? tables[0] : uPlot.join(tables)];
  }
}
customElements.define("cs-trend", Trend);
