// The small parts that the workspace's pages share: short dates, flags and sparklines.

import { html, nothing, svg, type TemplateResult } from "lit";
import { DAY_MS } from "../../../clinical/calendar.ts";
import { dateFormat } from "../../../clinical/date-formats.ts";
import { fold } from "../../../clinical/elements.ts";
import type { ClinicalDate, ListItem, SeriesPoint, Test } from "../../../clinical/index.ts";
import { isAlarming, levelOf } from "../../../clinical/ranking.ts";
import { icon } from "../../parts/icons.ts";
import { locale, t } from "../../parts/language.js";
import type { Markup } from "../lines.ts";

/** A date within this time of the present needs no year. */
const NEAR_MS = 120 * DAY_MS;
const SPARKLINE = { width: 44, height: 20, margin: 3, pointsMax: 8 };

export const formatted = (ms: number, options: Intl.DateTimeFormatOptions): string => dateFormat(locale(), options).format(ms);
export const isToday = (ms: number): boolean => new Date(ms).toDateString() === new Date(Date.now()).toDateString();
export const fullDay = (ms: number): string => formatted(ms, { day: "numeric", month: "short", year: "numeric" });

/** Returns "Today", "28 Dec" or "28 Dec 2019". */
export function dayAt(ms: number): string {
  if (isToday(ms)) return t("workspace.today");
  return Math.abs(Date.now() - ms) < NEAR_MS ? formatted(ms, { day: "numeric", month: "short" }) : fullDay(ms);
}

export const hasDay = ({ precision }: ClinicalDate): boolean => precision === "day" || precision === "time";
export const shortDay = (date: ClinicalDate): string => (hasDay(date) ? dayAt(date.ms) : date.day);
export const dayOfValue = ({ date, isUndated }: Pick<SeriesPoint, "date" | "isUndated">): string => (isUndated ? t("workspace.undated") : shortDay(date));
/** Adds the time to today's date. */
export const shortMoment = (date: ClinicalDate): string => (date.time && isToday(date.ms) ? `${shortDay(date)}, ${date.time}` : shortDay(date));

/** Returns "11:20", with the day if that is not today. */
export const clockAt = (ms: number): string => `${isToday(ms) ? "" : `${dayAt(ms)}, `}${formatted(ms, { timeStyle: "short" })}`;

/** Leaves out what a line says twice: a name that another one contains, and a differing text that is also its reaction. */
export function shortTitle({ title, value }: Pick<ListItem, "title" | "value">): string {
  const names = title.replaceAll(/ \([^():]+: ["„]([^"“]+)["“]\)/g, (remark, text) => (value.includes(text) ? "" : remark)).replaceAll(/(?<=\w)\((?=\w{3})/g, " (").split(" / ");
  const isRepeated = (name: string, index: number) =>
    names.some((other, otherIndex) => (other.length > name.length || otherIndex < index) && ` ${fold(other)} `.includes(` ${fold(name)} `));
  return names.filter((name, index) => !isRepeated(name, index)).join(" / ");
}

export const criticalBadge = (): TemplateResult => html`<span class="badge critical with-icon">${icon("critical")}${t("workspace.critical")}</span>`;

/** Renders a value's flag as one word. */
export function flagWord(point: SeriesPoint): Markup {
  if (!isAlarming(point)) return nothing;
  if (levelOf(point) === "critical") return criticalBadge();
  return html`<span class="level-abnormal" title=${point.interpretation!.text}>${t(`workspace.${point.interpretation!.direction ?? "abnormal"}`)}</span>`;
}

/** Marks a value that may be abnormal, because neither a flag nor a range says that it is normal. */
export const unflaggedWord = (point: SeriesPoint): Markup =>
  (levelOf(point) === "unflagged" ? html`<span class="unflagged" title=${t("workspace.unflagged.hint")}>${point.interpretation?.text || t("workspace.unflagged")}</span>` : nothing);

/** Draws the shape of a test's last values since a time. The flowsheet has the numbers. */
export function sparkline(test: Test, sinceMs = -Infinity): Markup {
  const { width, height, margin, pointsMax } = SPARKLINE;
  const points = (test.plots[0]?.points ?? []).filter(({ value, date }) => value !== null && date.ms >= sinceMs).slice(-pointsMax);
  if (points.length < 2) return nothing;
  const scaled = (values: number[], size: number) => {
    const [lowest, highest] = [Math.min(...values), Math.max(...values)];
    return values.map((value) => margin + (highest > lowest ? (value - lowest) / (highest - lowest) : 0.5) * (size - 2 * margin));
  };
  // The range sets the least span, so that a small change looks small.
  const limits = [points.at(-1)!.low, points.at(-1)!.high].filter((limit) => limit !== null);
  const [xs, ys] = [scaled(points.map(({ date }) => date.ms), width), scaled([...points.map(({ value }) => value!), ...limits].map((value) => -value), height)];
  return html`<svg class="sparkline" width=${width} height=${height} aria-hidden="true">${svg`
    <polyline points=${xs.map((x, index) => `${x},${ys[index]}`).join(" ")}></polyline><circle cx=${xs.at(-1)} cy=${ys[xs.length - 1]} r="2.6"></circle>`}</svg>`;
}
