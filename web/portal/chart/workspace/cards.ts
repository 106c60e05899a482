// The cards of the summary. Each ranks its whole list, cuts it, and counts the rest. A row opens to its sources and actions.

import { html, nothing, type TemplateResult } from "lit";
import { repeat } from "lit/directives/repeat.js";
import { DAY_MS } from "../../../clinical/calendar.ts";
import { codes, distinct } from "../../../clinical/elements.ts";
import type { Category, Test, Warning } from "../../../clinical/index.ts";
import { cutResults, isAlarming, isMajor, latest, leadingPoint, levelOf, onsetOf, type RankedMedicine, rankMedicines, rankProblems, recentChanges } from "../../../clinical/ranking.ts";
import { icon } from "../../parts/icons.ts";
import { has, locale, t } from "../../parts/language.js";
import type { ChartContext, PortalItem, PortalRecord } from "../context.ts";
import { entryDetails, itemDetails } from "../entry.ts";
import { badges, levelClass, lineBadges, type Markup, outsideMark, sensitiveBadges } from "../lines.ts";
import { availability, currentItems, pastItems } from "../lists.ts";
import type { Tab } from "../sections.ts";
import { dayOfValue, flagWord, shortDay, shortMoment, shortTitle, sparkline, unflaggedWord } from "./marks.ts";
import { perContext } from "./staff-chart.ts";

const PROBLEM_ROWS = 9;
const RESULT_ROWS = 8;
const VITAL_SIGNS = 6;
/** The LOINC codes of the vital signs that come first: pressure, pulse, temperature, oxygen and breathing. */
const FIRST_SIGNS = ["8480-6", "8867-4", "8310-5", "2708-6", "59408-5", "9279-1"];
/** Answers to questions, such as the smoking status, do not displace laboratory values. */
const HISTORY_CATEGORIES = ["social-history", "survey"];
const BADGE_CHARS_MAX = 40;
const TREND_MS = 360 * DAY_MS;

/** The controls of a card. A page leaves out those that it does not offer. */
export interface CardLinks {
  openTab?(tab: Tab, part?: "vitals"): void;
  add?(kind: "vitals" | "problem"): void;
  /** Opens the comparison of the medicines before and after a stay. */
  reviewMedicines?(): void;
}

export const link = (text: string, run: (() => void) | undefined, label = ""): Markup =>
  (run ? html`<button class="link" aria-label=${label || nothing} @click=${run}>${text}</button>` : nothing);

export function summaryCard(section: string, title: string, subtitle: string, action: unknown, content: unknown, footer: unknown[] = []): TemplateResult {
  return html`<section class="card summary-card" data-section=${section}><header><h2>${title}</h2><span class="soft">${subtitle}</span>${action}</header>
    ${content}${footer.some((part) => part !== nothing) ? html`<footer>${footer}</footer>` : nothing}</section>`;
}

/** Counts what a card leaves out, as a link if the page has a place for it. */
function rest(key: string, count: number, open: (() => void) | undefined, values = {}): Markup {
  if (!count) return nothing;
  return open ? link(t(key, { count, ...values }), open) : html`<span class="soft">${t(key, { count, ...values })}</span>`;
}

const opener = ({ openTab }: CardLinks, tab: Tab, part?: "vitals") => openTab && (() => openTab(tab, part));
const currentCount = (count: number): string => (count ? t("workspace.current", { count }) : "");
const sourcesText = ({ sourceName }: ChartContext, { sources, entries }: PortalItem): string =>
  (sources.length > 1 ? t(entries.some(({ record }) => record.isPatientSupplied) ? "workspace.sources" : "workspace.hospitals", { count: sources.length }) : sourceName(sources[0]));

/** Replaces a long warning by a short one. The opened row has its whole text. */
const brief = (warnings: Warning[]): Warning[] => distinct(warnings.map(({ code }) => code)).flatMap((code) => {
  const same = warnings.filter((warning) => warning.code === code);
  const isLong = has(`workspace.warning.${code}`) && same.some(({ text }) => text.length > BADGE_CHARS_MAX);
  return isLong ? [{ ...same[0], text: t(`workspace.warning.${code}`) }] : same;
});

function itemRow(context: ChartContext, item: PortalItem, heading: TemplateResult, className = "", extra: unknown = nothing): TemplateResult {
  const content = () => html`<p class="meta">${item.date.day} · <bdi>${item.sources.map(context.sourceName).join(", ")}</bdi></p>
    ${badges(item.warnings.filter((warning) => !brief(item.warnings).includes(warning)))}
    ${context.itemActions?.(item)}${itemDetails(context, item)}`;
  return html`<li data-record=${item.entry.recordId} class=${className}><cs-disclosure .heading=${heading} .content=${content}></cs-disclosure>${extra}</li>`;
}

export function problemsCard(context: ChartContext, links: CardLinks = {}): TemplateResult {
  const [{ current }, past] = [context.chart.problems, pastItems(context, "problems")];
  const shown = rankProblems(current).filter((item, index) => index < PROBLEM_ROWS || isMajor(item));
  const row = (item: PortalItem) => itemRow(context, item, html`<span><bdi class="name-of ${isMajor(item) ? "" : "minor"}" title=${item.title}>${shortTitle(item)}</bdi>${
    lineBadges(context, brief(item.warnings.filter(({ code, severity }) => severity !== "info" || code !== "status")), item.entry.confirmed)}${sensitiveBadges(item.entries)}</span>
    <bdi class="meta">${sourcesText(context, item)}${item.entries.some(({ date }) => date) ? ` · ${onsetOf(item).iso.slice(0, 4)}` : ""}</bdi>`);
  const rows = html`<ul class="lines">${repeat(shown, ({ key }) => key, row)}</ul>`;
  const [open, majorCount] = [opener(links, "problems"), current.filter(isMajor).length];
  return summaryCard("problems.current", t("chart.problems"), currentCount(current.length) + (majorCount ? t("workspace.major", { count: majorCount }) : ""), link(t("workspace.add"), links.add && (() => links.add!("problem")), t("workspace.addProblem")),
    currentItems(context, "problems", rows), [rest("workspace.moreProblems", current.length - shown.length, open), rest("workspace.pastProblems", past.length, open)]);
}

export const rankedMedicines = perContext(({ chart, unmergedChart = chart, lastVisitMs }) => {
  const nowMs = Date.now();
  return rankMedicines(chart.medications.current, recentChanges(unmergedChart, { locale: locale(), nowMs }, lastVisitMs), nowMs);
});

function medicineRow(context: ChartContext, { item, state, before }: RankedMedicine<PortalRecord>, links: CardLinks): TemplateResult {
  // Only a single strength is set in lighter type, so that a second substance never recedes.
  const [, substance = item.title, product = ""] = /^(\D{3,}?)( \d[\d.,]* ?[a-zµ%][^\d+&]*)$/is.exec(item.title) ?? [];
  const dosage = item.value || (item.entries.some(({ value }) => value) ? "" : t("chart.noDosage"));
  const source = context.sourceName(item.source);
  const earlier = before && [before.title === item.title ? "" : before.title, before.value].filter(Boolean).join(" ");
  const remark = state === "added" ? t("workspace.started", { date: shortDay(item.date), source }) : state === "changed" && earlier ? t("workspace.was", { earlier, source }) : "";
  const tag = state === "stale" ? html`<span class="badge warning">${t("workspace.stale", { year: item.entries[0].date?.iso.slice(0, 4) ?? "" })}</span>`
    : state === "added" || state === "changed" ? html`<span class="badge change">${t(`workspace.${state}`)}</span>` : nothing;
  const warnings = Object.groupBy(item.warnings, ({ code }) => (code === "contradiction" ? "disputes" : "others"));
  const disputes = [...(state === "omitted" ? [t("workspace.omitted")] : []), ...(warnings.disputes ?? []).map(({ text }) => text)];
  const heading = html`<span class="medicine"><span class="row-end">${tag}${icon("ellipsis")}</span>
      <bdi class="name-of">${substance}<span class="minor">${product}</span></bdi>${lineBadges(context, brief(warnings.others ?? []), item.entry.confirmed)}${sensitiveBadges(item.entries)}
      <bdi class="value soft ${dosage.length > BADGE_CHARS_MAX ? "long" : ""}">${dosage}</bdi></span>
    ${disputes.map((text) => html`<span class="remark dispute">${icon("caution")}<bdi>${text}</bdi></span>`)}
    ${[remark, item.note].filter(Boolean).map((text) => html`<bdi class="remark meta">${text}</bdi>`)}`;
  const buttons = state !== "omitted" ? nothing : html`<div class="row-buttons">
    ${links.reviewMedicines ? html`<button class="second" @click=${links.reviewMedicines}>${t("workspace.compare")}</button>` : nothing}${context.itemActions?.(item, true)}</div>`;
  return itemRow(context, item, heading, disputes.length ? "discrepancy" : "", buttons);
}

/** Renders every current medicine, however many there are. */
export function medicinesCard(context: ChartContext, links: CardLinks = {}): TemplateResult {
  const [{ current }, past] = [context.chart.medications, pastItems(context, "medications")];
  const rows = html`<ul class="lines">${repeat(rankedMedicines(context), ({ item }) => item.key, (medicine) => medicineRow(context, medicine, links))}</ul>`;
  return summaryCard("medications.current", t("chart.medications"), currentCount(current.length), link(t("workspace.review"), links.reviewMedicines),
    currentItems(context, "medications", rows), [rest("workspace.pastMedicines", past.length, opener(links, "medications"))]);
}

export const testsOf = ({ chart }: ChartContext, category: Category): Test[] => chart.flowsheet.filter((test) => test.category === category);

const isHistory = ({ chart }: ChartContext, test: Test): boolean => !isAlarming(leadingPoint(test))
  && codes(chart.entry(latest(test).recordId)?.record.resource.category).some((code) => HISTORY_CATEGORIES.includes(code));

function resultRow(context: ChartContext, test: Test): TemplateResult {
  const point = leadingPoint(test);
  const isNumber = point.amount !== point.readable && !point.isConverted;
  const heading = html`<span><bdi class="name-of">${test.title}</bdi>${outsideMark(point.confirmed)} <bdi class="meta">${isNumber ? test.unit : ""}</bdi>
      ${badges(brief(point.warnings.filter(({ code, severity }) => (point.confirmed || code !== "unconfirmed") && (code !== "incomplete" || severity !== "info"))))}</span>
    <span>${sparkline(test, latest(test).date.ms - TREND_MS)}</span>
    <bdi class="value ${levelOf(point) === "critical" ? "level-critical" : ""} ${point.value === null ? "in-words" : ""}">${isNumber ? point.amount : point.readable}</bdi><span>${flagWord(point)}${isHistory(context, test) ? nothing : unflaggedWord(point)}</span>`;
  const content = () => html`${point.referenceRange ? html`<p class="meta">${t("chart.range")}: <bdi>${point.referenceRange}</bdi></p>` : nothing}
    ${badges(point.warnings.filter((warning) => !brief(point.warnings).includes(warning)))}${entryDetails(context, context.chart.entry(point.recordId)!, true)}`;
  return html`<li data-record=${point.recordId}><cs-disclosure .heading=${heading} .content=${content}></cs-disclosure></li>`;
}

export function resultsCard(context: ChartContext, links: CardLinks = {}): TemplateResult {
  const tests = testsOf(context, "results");
  const measured = tests.filter((test) => !isHistory(context, test));
  const { shown } = cutResults(measured.length ? measured : tests, RESULT_ROWS);
  const omitted = tests.filter((test) => !shown.includes(test));
  const occasions = Map.groupBy(shown, (test) => `${dayOfValue(leadingPoint(test))} · ${context.sourceName(leadingPoint(test).source)}`);
  const abnormalCount = omitted.map(leadingPoint).filter(isAlarming).length;
  const restKey = abnormalCount ? "moreAbnormal" : omitted.every((test) => levelOf(leadingPoint(test)) === "normal") ? "moreNormal" : "moreTests";
  const open = opener(links, "results");
  const hasReports = !shown.length && context.chart.category("results").some(({ voided }) => !voided);
  const content = html`${repeat(occasions, ([occasion]) => occasion, ([occasion, members]) => html`<h3 class="day"><bdi>${occasion}</bdi></h3>
      <ul class="lines">${repeat(members, ({ key }) => key, (test) => resultRow(context, test))}</ul>`)}
    ${hasReports ? html`<p class="empty">${t("workspace.onlyReports")}</p>` : nothing}${availability(context, "results", !shown.length && !hasReports)}`;
  return summaryCard("results.latest", t("chart.results.latest"), "", link(t("workspace.flowsheet"), open), content, [rest(`workspace.${restKey}`, omitted.length, open, { abnormalCount })]);
}

const signRank = ({ key }: Test): number => (FIRST_SIGNS.findIndex((code) => key.startsWith(`${code} `)) + 1) || FIRST_SIGNS.length + 1;

/** Renders the last set of vital signs, and any earlier sign whose latest value is critical. */
export function vitalsCard(context: ChartContext, links: CardLinks = {}): TemplateResult {
  const tests = testsOf(context, "vitals").toSorted((a, b) => signRank(a) - signRank(b));
  const newest = tests.map(latest).toSorted((a, b) => b.date.ms - a.date.ms).at(0)?.date;
  const lastSet = tests.filter((test) => latest(test).date.day === newest?.day || levelOf(leadingPoint(test)) === "critical");
  const shown = lastSet.filter((test, index) => index < VITAL_SIGNS || isAlarming(leadingPoint(test)));
  const areUnflagged = shown.every((test) => levelOf(leadingPoint(test)) === "unflagged");
  const sign = (test: Test) => {
    const point = leadingPoint(test);
    const isNumber = point.amount !== point.readable && !point.isConverted;
    return html`<div data-record=${point.recordId}><dt><bdi>${test.title}</bdi></dt><dd><bdi class="value ${levelClass(point.interpretation)}">${isNumber ? point.amount : point.readable}</bdi>
      ${isNumber ? test.unit : nothing}${outsideMark(point.confirmed)} ${flagWord(point)}${areUnflagged || signRank(test) > FIRST_SIGNS.length ? nothing : unflaggedWord(point)} ${point.date.day === newest?.day ? nothing : shortDay(point.date)}</dd></div>`;
  };
  return summaryCard("vitals", t("chart.vitals"), newest ? [shortMoment(newest), ...(areUnflagged ? [t("workspace.unflagged")] : [])].join(" · ") : "", link(t("workspace.add"), links.add && (() => links.add!("vitals")), t("workspace.addVitals")),
    html`${shown.length ? html`<dl class="vital-signs">${shown.map(sign)}</dl>` : nothing}${availability(context, "vitals", !tests.length)}`,
    [rest("workspace.moreSigns", tests.length - shown.length, opener(links, "results", "vitals"))]);
}

/** Counts the tests whose latest value is critical. */
export const criticalCount = perContext(({ chart }) => chart.flowsheet.filter((test) => levelOf(leadingPoint(test)) === "critical").length);
