// Describes one item of the inbox in words, for the list, the start page and screen readers.

import { html, nothing, type TemplateResult } from "lit";
import { RECORDS_PANEL, requestPanel } from "../chart/open-chart.ts";
import { criticalBadge, dayAt } from "../chart/workspace/marks.ts";
import "../chart/workspace/texts.ts";
import { has, number } from "../parts/language.js";
import { short } from "../parts/names.js";
import type { Shift } from "../shift/shift.js";
import { remember, remembered } from "../work/chart-source.js";
import type { Item, ItemPart } from "./api.ts";
import { t } from "./texts.ts";

const NAMED_PANELS_MAX = 2;
const MINUTES_BY_UNIT = [["day", 1440], ["hour", 60], ["minute", 1]] as const;

export const kindText = ({ kind }: Item): string => t(has(`today.kind.${kind}`) ? `today.kind.${kind}` : "today.kind.task");
export const patientText = ({ patient }: Item): string => patient.name || (patient.id ? short(patient.id) : t("today.noChart"));
export const flagText = (flag: string): string => (has(`today.flag.${flag}`) ? t(`today.flag.${flag}`) : flag);
/** The gateway writes a decimal point, whereas the chart's values next to it have the reader's decimal sign. */
export const valueText = (value: string): string => value.replace(/(?<=^[<>=≤≥ -]*\d+)\.(?=\d+( |$))/, number(1.5)[1]);
export const isResult = ({ kind, review_item: reviewItem }: Item): boolean => kind.endsWith("result") || Boolean(reviewItem);
export const valuesOf = ({ parts }: Item): ItemPart[] => parts.filter((part) => !part.is_heading);
export const timeOf = ({ kind }: Item, part: ItemPart): number => (kind === "discharge" ? part.end_ms ?? 0 : part.time_ms);
/** Whether a doctor must read a value, because it is not known to be normal or because it has changed. */
export const isFinding = (part: ItemPart): boolean => !part.is_heading && (part.level !== "normal" || part.is_critical || Boolean(part.change));

/** Returns the name of a result's panel or only test, or else the kind of the item and its subject. */
export function titleOf(item: Item): string {
  const [{ panels }, values] = [item, valuesOf(item)];
  if (!isResult(item) || item.review_item) return [kindText(item), item.review_item || values[0].title === values[0].type ? "" : values[0].title].filter(Boolean).join(": ");
  if (panels.length > NAMED_PANELS_MAX) return t("today.morePanels", { name: panels[0], count: panels.length - 1 });
  return panels.join(", ") || (values.length === 1 && values[0].title) || t("today.results");
}

export function waitingText({ changed_ms: changedMs }: Item): string {
  const minutes = Math.max(1, (Date.now() - changedMs) / 60_000);
  const [unit, size] = MINUTES_BY_UNIT.find(([, unitMinutes]) => minutes >= unitMinutes)!;
  return number(Math.floor(minutes / size), { style: "unit", unit, unitDisplay: "short" });
}

export function ageText({ birth_date: birthDate }: Item): string {
  const [year, month, day] = birthDate.split("-").map(Number);
  const now = new Date(Date.now());
  const years = now.getFullYear() - year - Number(new Date(now.getFullYear(), month - 1, day) > now);
  return day && years >= 2 ? number(years, { style: "unit", unit: "year", unitDisplay: "long" }) : "";
}

/** Renders a value's flag and what has changed. A normal value has no badge. */
export function flagBadges({ flag, level, change, is_late: isLate }: ItemPart, isNewFlag = false): TemplateResult {
  const warnings = [
    change && t(`today.change.${change}`), level === "unclear" && t("today.unclear"),
    level === "unflagged" && !change && t("today.unflagged"), ["abnormal", "unclear"].includes(level ?? "") && (isNewFlag ? t("today.newly", { flag: flagText(flag) }) : flagText(flag)),
    isLate && t("today.late"),
  ].filter(Boolean);
  return html`${level === "critical" ? criticalBadge() : nothing}${warnings.length ? html`<span class="badge warning">${warnings.join(", ")}</span>` : nothing}`;
}

function findingLine(part: ItemPart): TemplateResult {
  const { earlier, previous_value: replacedValue } = part;
  const unit = /^\S+( .+)$/.exec(part.value)?.[1];
  const earlierText = unit && earlier?.value.endsWith(unit) ? earlier.value.slice(0, -unit.length) : earlier?.value ?? "";
  const before = replacedValue ? t("today.previous", { value: valueText(replacedValue) }) : earlier && t("today.earlier", { value: valueText(earlierText), date: dayAt(earlier.time_ms) });
  return html`<span class="finding"><span><bdi class=${part.change === "withdrawn" ? "voided" : ""}>${part.title || t("today.untitled")}</bdi>
    <bdi class="value">${valueText(part.value)}</bdi>${before ? html`, <bdi>${before}</bdi>` : nothing}</span>${flagBadges(part, earlier?.flag === "N")}</span>`;
}

/** Renders every value that is not normal, and only counts the normal ones. */
export function summaryOf(item: Item): TemplateResult {
  if (!isResult(item)) return html`<span class="finding"><bdi>${titleOf(item)}</bdi>${item.is_critical ? criticalBadge() : nothing}</span>`;
  const values = valuesOf(item);
  const shown = values.length === 1 ? values : values.filter(isFinding);
  const normalCount = values.length - shown.length;
  const remarks = [values.length > 1 || item.review_item ? titleOf(item) : "", normalCount && t("today.normalValues", { count: normalCount })].filter(Boolean);
  return html`${shown.map(findingLine)}${remarks.length ? html`<bdi class=${shown.length ? "meta" : ""}>${remarks.join(" · ")}</bdi>` : nothing}`;
}

export const itemHeading = (item: Item): TemplateResult => html`<span class="item-heading"><b><bdi>${patientText(item)}</bdi></b>
  <span class="meta">${item.death ? t(item.death === "deceased" ? "today.deceased" : "today.deathReported") : ageText(item)}</span>
  <span class="meta waiting-time">${item.acknowledged_ms ? nothing : waitingText(item)}</span></span>`;

/** Makes the patient's name known to her chart, which may not show it without her consent. */
export function rememberPatient(shift: Shift, { patient, birth_date: born }: Item): void {
  if (patient.id && !remembered(shift, patient.id)) remember(shift, [{ ...patient, born, sex: "", numbers: [] }]);
}

/** Renders a link to the chart, whose summary then starts with the item's records. */
export function chartLink(shift: Shift, item: Item): TemplateResult {
  const selectRecords = () => requestPanel(shift, item.patient.id, RECORDS_PANEL, { records: item.parts.map((part) => part.record).filter(Boolean).join() });
  return html`<a class="open-chart" href="#/chart/${item.patient.id}" @click=${selectRecords}>${t("today.openChart")}</a>`;
}
