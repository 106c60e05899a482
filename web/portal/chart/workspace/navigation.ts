// The chart's side navigation. On a narrow screen it is a drawer, which a button above the records opens.

import { html, nothing, type TemplateResult } from "lit";
import { icon } from "../../parts/icons.ts";
import { number, t } from "../../parts/language.js";
import type { ChartContext } from "../context.ts";
import type { Tab } from "../sections.ts";
import { criticalCount, rankedMedicines } from "./cards.ts";

const TABS: Tab[] = ["summary", "medications", "results", "problems", "allergies", "immunizations", "documents", "encounters", "timeline"];
const ICONS: Partial<Record<Tab, string>> = { medications: "medicines", immunizations: "vaccinations" };

export interface NavigationOptions {
  tab: Tab;
  query: string;
  openTab(tab: Tab): void;
  search(query: string): void;
  /** The buttons that open further panels, and the link to emergency access. */
  panels: unknown;
  emergency: unknown;
}

function count(context: ChartContext, tab: Tab): TemplateResult | undefined {
  const total = tab === "results" ? criticalCount(context)
    : tab === "medications" ? rankedMedicines(context).filter(({ state }) => state === "omitted" || state === "disputed").length : 0;
  return total ? html`<span id="count-${tab}" class="badge with-icon ${tab === "results" ? "urgent" : "warning"}" aria-hidden="true">
    ${icon(tab === "results" ? "critical" : "caution")}${number(total)}<span class="hidden"> ${t(`workspace.count.${tab}`)}</span></span>` : undefined;
}

export function navigation(context: ChartContext, { tab, query, openTab, search, panels, emergency }: NavigationOptions): TemplateResult {
  const moveFocus = (event: KeyboardEvent): void => {
    const index = TABS.indexOf(tab);
    const next = { ArrowDown: (index + 1) % TABS.length, ArrowUp: index - 1, Home: 0, End: -1 }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    openTab(TABS.at(next)!);
  };
  const closeDrawer = (event: Event): void => {
    const drawer = event.currentTarget as HTMLElement;
    if ((event.target as Element).closest("button, a") && drawer.matches(":popover-open")) drawer.hidePopover();
  };
  const tabButton = (name: Tab) => {
    const badge = count(context, name);
    return html`<button role="tab" id="tab-${name}" aria-controls="chart-panel" aria-selected=${name === tab && !query.trim()} tabindex=${name === tab ? 0 : -1}
      aria-describedby=${badge ? `count-${name}` : nothing} @click=${() => openTab(name)}>${icon(ICONS[name] ?? name)}<span>${t(`chart.${name}`)}</span>${badge}</button>`;
  };
  return html`<nav class="chart-navigation" aria-label=${t("chart.sections")}>
    <button class="second open-sections" popovertarget="chart-sections">${icon("menu")}${t("workspace.sections")}</button>
    <div class="chart-search">${icon("search")}<input type="search" autocomplete="off" dir="auto" aria-label=${t("workspace.search")} placeholder=${t("workspace.search")}
      .value=${query} @input=${(event: Event) => search((event.target as HTMLInputElement).value)}></div>
    <div id="chart-sections" popover @click=${closeDrawer}>
      <div role="tablist" aria-orientation="vertical" aria-label=${t("chart.sections")} @keydown=${moveFocus}>${TABS.map(tabButton)}</div>
      <div class="panel-links">${panels}</div><div class="emergency-link">${emergency}</div></div></nav>`;
}
