// The card *New since you last looked*. If little or nothing is new, the chart's latest changes fill its rows.

import { html, nothing, type TemplateResult } from "lit";
import { repeat } from "lit/directives/repeat.js";
import { type ChartEvent, chartEvents, latestPeriod } from "../../../clinical/news.ts";
import { levelOf } from "../../../clinical/ranking.ts";
import { dischargeMs, lastDischarge } from "../../../clinical/stays.ts";
import { icon } from "../../parts/icons.ts";
import { t } from "../../parts/language.js";
import { Part } from "../../parts/part.js";
import { type ChartContext, isNew, type PortalEntry, type PortalRecord } from "../context.ts";
import { entryDetails } from "../entry.ts";
import { outsideMark } from "../lines.ts";
import { entryList } from "../lists.ts";
import { type CardLinks, link, rankedMedicines, summaryCard } from "./cards.ts";
import { criticalBadge, dayAt, flagWord, fullDay, clockAt, isToday, shortDay, shortMoment } from "./marks.ts";
import { perContext } from "./staff-chart.ts";

type Event = ChartEvent<PortalRecord>;

const EVENT_ROWS = 3;
const PAGE_ROWS = 25;
const TITLES_MAX = 4;
const ICONS: Partial<Record<Event["kind"], string>> = {
  stay: "encounters", visit: "encounters", abnormal: "caution", report: "documents", medications: "medicines", immunizations: "vaccinations", procedures: "problems",
};

/** On a first visit everything is new, so the card shows the last month, and whatever waits in the reader's inbox. */
const newsOf = perContext((context) => {
  const { chart, lastVisitMs } = context;
  const newEvents = lastVisitMs === undefined ? [] : chartEvents(chart, (entry) => isNew(context, entry));
  if (newEvents.length >= EVENT_ROWS) return { events: newEvents, newCount: newEvents.length };
  const isRecent = latestPeriod(chart, Date.now());
  const earlier = chartEvents(chart, (entry) => (newEvents.length ? isRecent(entry) && !isNew(context, entry) : isRecent(entry) || isNew(context, entry)));
  if (earlier.length < EVENT_ROWS) {
    const isInPeriodBefore = latestPeriod(chart, chart.entries.find((entry) => entry.date && !isRecent(entry))?.sortMs ?? -Infinity);
    earlier.push(...chartEvents(chart, (entry) => isInPeriodBefore(entry) && !isRecent(entry) && !isNew(context, entry)).slice(0, EVENT_ROWS - earlier.length));
  }
  return { events: newEvents.length ? [...newEvents, ...earlier.slice(0, EVENT_ROWS - newEvents.length)] : earlier, newCount: newEvents.length };
});

/** Says, for example: "Potassium 6.3 mmol/L, up from 4.9. Also abnormal: Creatinine, eGFR." Every critical value has its number. */
function drawSentence({ values }: Event): unknown {
  const spelled = values.filter(({ point }, index) => index === 0 || levelOf(point) === "critical");
  const others = values.slice(spelled.length).map(({ test }) => test.title);
  return html`${spelled.map(({ test, point }) => {
    const [previous, next] = [-1, 1].map((step) => test.points[test.points.indexOf(point) + step]);
    const hasChanged = previous && previous.value !== null && point.value !== null && previous.value !== point.value;
    const change = hasChanged ? t(point.value! > previous.value! ? "workspace.upFrom" : "workspace.downFrom", { value: point.isConverted ? previous.readable : previous.amount! }) : "";
    return html`<b><bdi>${test.title}</bdi> <bdi>${point.readable}</bdi></b>${change ? `, ${change}` : levelOf(point) === "critical" ? nothing : html`, ${flagWord(point)}`}.
      ${next ? t("workspace.since", { value: test.points.at(-1)!.readable }) : nothing} `;
  })}${others.length ? t("workspace.alsoAbnormal", { names: others.join(", ") }) : nothing}`;
}

function medicineCounts(context: ChartContext, [stay]: PortalEntry[]): string {
  if (!dischargeMs(stay) || dischargeMs(stay) !== lastDischarge(context.chart)?.endMs) return "";
  const states = Object.groupBy(rankedMedicines(context), ({ state }) => state);
  const counts = (["omitted", "added", "changed"] as const).flatMap((state) => (states[state] ? [t(`workspace.count.${state}`, { count: states[state].length })] : []));
  return counts.length ? t("workspace.medicineCounts", { counts: counts.join(", ") }) : "";
}

function sentence(context: ChartContext, event: Event): unknown {
  if (event.values.length) return drawSentence(event);
  const { titles, detail, kind, entries } = event;
  const stop = (text: string) => (text && !/[.!?]$/.test(text) ? `${text}.` : text);
  const names = titles.slice(0, kind === "allergies" ? Infinity : TITLES_MAX);
  return html`<b><bdi>${stop(names.join(", "))}</bdi></b> ${titles.length > names.length ? t("workspace.andMore", { count: titles.length - names.length }) : nothing}
    <bdi>${stop(detail)}</bdi> ${kind === "stay" ? medicineCounts(context, entries) : nothing}`;
}

/** Returns the letters that a stay's hospital wrote during the stay or about it. */
const lettersOf = ({ chart }: ChartContext, stay: PortalEntry): PortalEntry[] => chart.category("documents").filter(({ source, sortMs, encounterId, nested, voided }) =>
  !nested && !voided && (encounterId ? encounterId === stay.recordId : source === stay.source && sortMs >= stay.sortMs && sortMs <= (dischargeMs(stay) ?? 0) + 86_400_000));

class NewsCard extends Part {
  static override properties = { context: { attribute: false }, links: { attribute: false }, isFirstVisit: { attribute: false }, extraRows: { state: true }, openKey: { state: true } };
  declare context: ChartContext;
  declare links: CardLinks;
  declare isFirstVisit: boolean;
  declare extraRows: number | undefined;
  declare openKey: string | undefined;

  override render(): unknown {
    const { events, newCount } = newsOf(this.context);
    const areNew = newCount > 0;
    if (!events.length) return nothing;
    const { lastVisitMs } = this.context;
    const shown = events.filter(({ kind }, index) => index < EVENT_ROWS + (this.extraRows ?? 0) || kind === "critical");
    const visit = lastVisitMs === undefined ? "" : isToday(lastVisitMs) ? clockAt(lastVisitMs) : fullDay(lastVisitMs);
    const subtitle = areNew ? visit : visit ? t("workspace.nothingNew", { when: visit }) : this.isFirstVisit ? t("workspace.firstVisit") : "";
    const showMore = () => (this.extraRows = (this.extraRows ?? 0) + PAGE_ROWS);
    const actions = html`<span class="row-end">${shown.length < events.length ? link(t("workspace.moreEvents", { count: events.length - shown.length }), showMore) : nothing}
      ${link(t("chart.timeline"), this.links.openTab && (() => this.links.openTab!("timeline")))}</span>`;
    return summaryCard("news", t(areNew ? "workspace.new" : "workspace.latest"), subtitle, actions,
      html`<ul class="lines">${repeat(shown, keyOf, (event, index) => this.#row(event, areNew && index >= newCount))}</ul>`);
  }

  #row(event: Event, isEarlier: boolean): TemplateResult {
    const { context, links: { openTab } } = this;
    const { kind, entries, date, values } = event;
    const [first] = entries;
    const endMs = kind === "stay" ? dischargeMs(first) : undefined;
    const hasEnded = kind === "stay" && first.status?.code === "finished";
    const when = endMs && dayAt(endMs) !== shortDay(date) ? t("workspace.period", { start: shortDay(date), end: dayAt(endMs) }) : shortMoment(date);
    const letters = kind === "stay" ? lettersOf(context, first) : [];
    const label = t(`workspace.open.${values.length ? "result" : letters.length ? "letter" : kind === "report" || kind === "critical" ? "report" : "details"}`);
    const [isOpen, opensTab] = [this.openKey === keyOf(event), values.length > 0 && openTab];
    const open = () => (opensTab ? opensTab("results", values[0].test.category === "vitals" ? "vitals" : undefined) : (this.openKey = isOpen ? undefined : keyOf(event)));
    const shownEntries = letters.length ? [...letters, first] : entries;
    return html`<li class=${kind}><div class="event">
        <span class="event-kind">${kind === "critical" ? criticalBadge() : [icon(ICONS[kind] ?? kind), t(`workspace.kind.${hasEnded ? "discharge" : kind}`)]}</span>
        <p>${sentence(context, event)} ${isEarlier ? html`<span class="badge private">${t("workspace.earlier")}</span>` : nothing}</p>
        <span class="meta">${first.date ? when : `${t("chart.recorded")} ${when}`} · <bdi>${context.sourceName(first.source)}</bdi>${outsideMark(first.confirmed)}</span>
        <button class="second" aria-expanded=${opensTab ? nothing : isOpen} @click=${open}>${label}</button></div>
      ${!isOpen ? nothing : letters.length || entries.length === 1
        ? html`<div class="details">${entryDetails(context, shownEntries[0], true)}${entryList(context, shownEntries.slice(1))}</div>` : entryList(context, entries)}</li>`;
  }
}
customElements.define("cs-news-card", NewsCard);

const keyOf = ({ kind, entries }: Event): string => `${kind} ${entries.at(-1)!.recordId}`;
