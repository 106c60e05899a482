// Renders an item's values as a table. The values come from the item, and their ranges and earlier values from the chart.

import { html, nothing, type TemplateResult } from "lit";
import { distinct, objects, text } from "../../clinical/elements.ts";
import { rowRange } from "../../clinical/flowsheet.ts";
import type { SeriesPoint } from "../../clinical/index.ts";
import type { ChartContext } from "../chart/context.ts";
import { outsideMark } from "../chart/lines.ts";
import { clockAt, dayOfValue } from "../chart/workspace/marks.ts";
import { number } from "../parts/language.js";
import type { Item, ItemPart } from "./api.ts";
import { flagBadges, flagText, isFinding, isResult, timeOf, valuesOf, valueText } from "./item.ts";
import { t } from "./texts.ts";

/** These flags say more than the badge *Critical*: the sender did not call the value critical. */
const LIMIT_FLAGS = ["above-limit", "below-limit"];

/** Returns a result's place in the flowsheet. A record with several components has no single range or earlier value. */
function historyOf({ record }: ItemPart, context?: ChartContext): { point?: SeriesPoint; earlier?: SeriesPoint } {
  const tests = context?.chart.flowsheet.filter(({ points }) => points.some(({ recordId }) => recordId === record)) ?? [];
  if (tests.length !== 1) return {};
  const point = tests[0].points.find(({ recordId }) => recordId === record)!;
  return { point, earlier: point.isUndated ? undefined : tests[0].points.findLast(({ date, isUndated }) => !isUndated && date.ms < point.date.ms) };
}

/** Renders all values, in the gateway's order. The rows that a doctor must see have the attribute `data-finding`. */
export function valuesTable(item: Item, context?: ChartContext): TemplateResult {
  const rows = valuesOf(item).map((part) => ({ part, ...historyOf(part, context) }));
  if (!isResult(item)) {
    return html`<ul class="item-records">${rows.map(({ part }) => html`<li data-finding><b><bdi class=${part.change === "withdrawn" ? "voided" : ""}>${part.title || t("today.untitled")}</bdi></b>
      <bdi>${part.value}</bdi> ${flagBadges({ ...part, level: "normal" })} <span class="meta">${timeOf(item, part) ? clockAt(timeOf(item, part)) : nothing}</span></li>`)}</ul>`;
  }
  const earlierDays = distinct(rows.flatMap(({ earlier }) => (earlier ? [dayOfValue(earlier)] : [])));
  const hasSeveralTimes = distinct(rows.map(({ part }) => clockAt(part.time_ms))).length > 1;
  const comments = distinct(item.parts.flatMap(({ record }) => objects(context?.chart.entry(record)?.record.resource.note).map((note) => text(note.text))));
  const row = ({ part, point, earlier }: (typeof rows)[number]) => {
    // The numbers of one row share a unit. If either was converted, both keep the unit in which they were recorded.
    const isSameUnit = point && !point.isConverted && !earlier?.isConverted;
    const replaced = [valueText(part.previous_value ?? ""), part.previous_flag && part.previous_flag !== "N" && flagText(part.previous_flag)].filter(Boolean).join(", ");
    const remarks = [
      part.previous_value && t("today.previous", { value: replaced }), LIMIT_FLAGS.includes(part.flag) && flagText(part.flag), hasSeveralTimes && part.time_ms && clockAt(part.time_ms),
      ...(point?.warnings ?? []).filter(({ code }) => ["status", "specimen", "modifier"].includes(code)).map((warning) => warning.text),
    ].filter(Boolean);
    return html`<tr class=${part.level ?? ""} ?data-finding=${isFinding(part)}>
      <th scope="row"><bdi class=${part.change === "withdrawn" ? "voided" : ""}>${part.title || t("today.untitled")}</bdi></th>
      <td class="result"><span><bdi class="value">${valueText(part.value)}</bdi>${flagBadges(part)}</span>${remarks.map((remark) => html`<bdi class="meta">${remark}</bdi>`)}</td>
      <td class="soft">${earlier ? html`<bdi>${isSameUnit ? earlier.amount : earlier.readable}</bdi>${outsideMark(earlier.confirmed)}
        ${earlierDays.length > 1 ? html`<span class="meta">${dayOfValue(earlier)}</span>` : nothing}` : "–"}</td>
      <td class="soft"><bdi>${(point && (point.isConverted ? point.referenceRange : rowRange({ points: [point] }, number))) || "–"}</bdi></td></tr>`;
  };
  return html`<table class="item-values"><thead><tr><th scope="col">${t("today.column.test")}</th><th scope="col">${t("today.column.value")}</th>
      <th scope="col">${earlierDays.length === 1 ? earlierDays[0] : t("today.column.earlier")}</th><th scope="col">${t("today.column.range")}</th></tr></thead>
    <tbody>${rows.map(row)}</tbody></table>
    ${comments.filter(Boolean).map((comment) => html`<p class="meta"><bdi>${t("today.comment", { comment })}</bdi></p>`)}`;
}
