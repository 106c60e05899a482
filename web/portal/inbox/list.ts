// Renders the inbox's filters and its list. A patient has one row, at the place of her most dangerous item.

import { html, nothing, type TemplateResult } from "lit";
import { repeat } from "lit/directives/repeat.js";
import { icon } from "../parts/icons.ts";
import { number } from "../parts/language.js";
import type { Query } from "../parts/api.ts";
import { type Item, type Rank, type RankCounts, RANKS } from "./api.ts";
import { itemHeading, summaryOf, titleOf } from "./item.ts";
import { t } from "./texts.ts";

const NAMED_ITEMS_MAX = 3;
const SEARCH_CHARS_MAX = 200;
const SCOPES = { all: {}, mine: { owner: "me" }, team: { owner: "team" }, done: { state: "done" } };
const KINDS = {
  all: "", results: "result,corrected-result,held-result,patient-uncertain,not-recorded", stays: "admission,discharge,emergency-visit", letters: "letter,withheld-letter",
  orders: "referral,order,declined,cancelled,overdue-order,overdue-referral", medicines: "medication-stop,medication-pause,medication-resume,medication-change",
  messages: "message,task", consents: "sharing-ending,sharing-ended,wrong-link",
};

export interface Filters {
  scope: keyof typeof SCOPES;
  kind: keyof typeof KINDS;
  rank?: Rank;
  search: string;
}

export const NO_FILTERS: Filters = { scope: "all", kind: "all", rank: undefined, search: "" };
export const queryOf = ({ scope, kind, rank, search }: Filters): Query => ({ ...SCOPES[scope], kind: KINDS[kind] || undefined, rank, search: search.trim() || undefined });
export const isFiltered = (filters: Filters): boolean => Object.values(queryOf(filters)).some(Boolean);
export const isUrgent = ({ rank }: Item): boolean => rank === "critical" || rank === "abnormal";
export const groupsOf = (items: Item[]): Item[][] => [...Map.groupBy(items, ({ id, patient, rank }) => (rank && patient.id) || id).values()];

export function filterControls(filters: Filters, totals: RankCounts | undefined, change: (changes: Partial<Filters>) => void): TemplateResult {
  const isDone = filters.scope === "done";
  const select = (name: "scope" | "kind", options: object) => html`<select aria-label=${t(`today.${name}`)} ?disabled=${isDone && name === "kind"}
    @change=${(event: Event) => change({ [name]: (event.target as HTMLSelectElement).value })}>
    ${Object.keys(options).map((option) => html`<option value=${option} .selected=${option === filters[name]}>${t(`today.${name}.${option}`)}</option>`)}</select>`;
  return html`<div class="rank-filters" role="group" aria-label=${t("today.ranks")}>${RANKS.map((rank) => html`
      <button class="rank-${rank}" aria-pressed=${filters.rank === rank} ?disabled=${isDone} @click=${() => change({ rank: filters.rank === rank ? undefined : rank })}>
        ${t(`today.rank.${rank}`)} <b>${totals ? number(totals[rank]) : "–"}</b></button>`)}</div>
    <div class="list-filters"><div class="chart-search">${icon("search")}<input type="search" maxlength=${SEARCH_CHARS_MAX} aria-label=${t("today.searchLabel")}
      placeholder=${t("today.search")} ?disabled=${isDone} .value=${filters.search} @input=${(event: Event) => change({ search: (event.target as HTMLInputElement).value })}></div>
      ${select("scope", SCOPES)}${select("kind", KINDS)}</div>`;
}

/** A row shows all of its patient's abnormal values, and only names her other items. */
function row(group: Item[], selected: Item | undefined, select: (item: Item) => void): TemplateResult {
  const { shown = [], folded = [] } = Object.groupBy(group, (item, index) => (!index || isUrgent(item) || item === selected ? "shown" : "folded"));
  const names = `${folded.slice(0, NAMED_ITEMS_MAX).map(titleOf).join(", ")}${folded.length > NAMED_ITEMS_MAX ? "…" : ""}`;
  return html`<li>${repeat(shown, ({ id }) => id, (item, index) => html`<button class="item-row" data-item=${item.id} aria-current=${item === selected}
    @click=${() => select(item)}>${index ? nothing : itemHeading(item)}${summaryOf(item)}
    ${folded.length && item === shown.at(-1) ? html`<bdi class="meta">${t("today.moreItems", { count: folded.length, names })}</bdi>` : nothing}</button>`)}</li>`;
}

export function itemList(items: Item[], totals: RankCounts | undefined, selected: Item | undefined, select: (item: Item) => void): unknown {
  return repeat(Map.groupBy(groupsOf(items), ([{ rank }]) => rank), ([rank]) => rank, ([rank, groups]) => html`
    ${rank && totals ? html`<h2 class="rank-${rank}">${rank === "critical" ? icon("critical") : rank === "abnormal" ? icon("caution") : nothing}
      ${t(rank === "abnormal" ? "today.abnormalHeading" : `today.rank.${rank}`)} · ${number(totals[rank])}</h2>` : nothing}
    <ul>${repeat(groups, ([{ id, patient }]) => (rank && patient.id) || id, (group) => row(group, selected, select))}</ul>`);
}
