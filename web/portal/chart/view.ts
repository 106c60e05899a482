// `<cs-chart-view .source>` renders a live chart: banner, tabs and search. Patients and guests use it, and staff have `workspace/`.

import { html, nothing, type PropertyDeclarations, type TemplateResult } from "lit";
import type { Category } from "../../clinical/index.ts";
import { t } from "../parts/language.js";
import "../records/chart-status.ts";
import type { ChartSource } from "../records/source.ts";
import { alertBar, identityBar, identityOf, limitsBar } from "./banner.ts";
import { isSensitive, type ChartContext } from "./context.ts";
import { DescribedChart } from "./described-chart.ts";
import { label, searchResults, section, summary, timeline, type Tab } from "./sections.ts";

export const TABS: Record<"clinician" | "patient", Tab[]> = {
  clinician: ["summary", "medications", "results", "problems", "allergies", "immunizations", "documents", "encounters", "timeline"],
  patient: ["timeline", "medications", "allergies", "results", "problems", "immunizations", "documents", "encounters"],
};
/** A patient who is logged in has a page for each of these lists, in place of a tab. */
export const OWN_PAGES: Partial<Record<Tab, string>> = { medications: "#/medicines", immunizations: "#/vaccinations" };

/** The charts in which the patient has hidden sensitive records from onlookers. The choice applies on every page. */
const hidingSensitive = new WeakSet<ChartSource>();

/** What a page adds to the chart. */
export interface Additions {
  /** Links next to the patient's name. */
  actions?: unknown;
  /** Messages below the banner. */
  notice?: unknown;
  /** A message above every list of medications. */
  medicationNotice?: unknown;
}

export class ChartView extends DescribedChart {
  static override properties: PropertyDeclarations = {
    tab: {}, hasTabs: { attribute: false }, additions: { attribute: false },
    query: { state: true }, category: { state: true },
  };

  declare tab: Tab;
  /** Without tabs, the view shows only `tab`. */
  declare hasTabs: boolean;
  /** The default is all tabs of the reader's audience. */
  declare tabs?: Tab[];
  declare additions: Additions;
  declare query: string;
  declare category: Category | "";

  constructor() {
    super();
    Object.assign(this, { tab: "summary", hasTabs: true, additions: {}, query: "", category: "" });
  }

  protected override get hidesSensitive(): boolean {
    return hidingSensitive.has(this.source);
  }

  override render(): TemplateResult {
    const { context } = this;
    const identity = identityOf(context, this.known);
    const isPatient = context.audience === "patient";
    const isSelected = this.hasTabs && !this.query.trim();
    return html`<div class="chart ${context.audience}">
      ${isPatient && !identity.name && !identity.born ? nothing : identityBar(isPatient ? { ...identity, identifiers: [] } : identity, this.additions.actions)}
      ${isPatient && !["summary", "problems"].includes(this.tab) ? nothing : alertBar(context, identity)}${limitsBar(context)}
      <cs-chart-status .source=${this.source}></cs-chart-status>${this.additions.notice}
      <div class="toolbar">${this.hasTabs ? this.#tabs(context) : nothing}
        <input type="search" autocomplete="off" dir="auto" aria-label=${label(context, "search")} placeholder=${label(context, "search")}
          .value=${this.query} @input=${(event: Event) => (this.query = (event.target as HTMLInputElement).value)}>
        ${isPatient ? this.#sensitiveSwitch() : nothing}</div>
      <div id="chart-panel" role=${this.hasTabs ? "tabpanel" : nothing} aria-labelledby=${isSelected ? `tab-${this.tab}` : nothing}>${this.#panel(context)}</div>
    </div>`;
  }

  #tabs(context: ChartContext): TemplateResult {
    return html`<div role="tablist" aria-label=${t("chart.sections")} @keydown=${this.#moveFocus}>${(this.tabs ?? TABS[context.audience]).map((tab) => html`
      <button role="tab" id="tab-${tab}" aria-controls="chart-panel" aria-selected=${tab === this.tab && !this.query.trim()}
        tabindex=${tab === this.tab ? 0 : -1} @click=${() => this.#open(tab)}>${label(context, tab)}</button>`)}</div>`;
  }

  #moveFocus = (event: KeyboardEvent): void => {
    const tabs = this.tabs ?? TABS[this.context.audience];
    const index = tabs.indexOf(this.tab);
    const next = { ArrowRight: (index + 1) % tabs.length, ArrowLeft: index - 1, Home: 0, End: -1 }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    void this.#open(tabs.at(next) ?? this.tab);
  };

  async #open(tab: Tab): Promise<void> {
    [this.tab, this.query] = [tab, ""];
    await this.updateComplete;
    this.querySelector<HTMLElement>(`#tab-${tab}`)?.focus();
  }

  #panel(context: ChartContext): unknown {
    const { tab, additions } = this;
    if (this.query.trim()) return searchResults(context, this.query);
    if (tab === "timeline") return timeline(context, this.category, (category) => (this.category = category));
    if (tab === "summary") return summary(context, (next) => this.#open(next));
    return html`${tab === "medications" ? additions.medicationNotice : nothing}${section(context, tab)}`;
  }

  #sensitiveSwitch(): unknown {
    const { source } = this;
    if (!source.records.some(isSensitive)) return nothing;
    const toggle = () => {
      if (!hidingSensitive.delete(source)) hidingSensitive.add(source);
      this.requestUpdate();
    };
    return html`<label class="check"><input type="checkbox" .checked=${!hidingSensitive.has(source)} @change=${toggle}> ${t("records.sensitive.show")}</label>`;
  }
}
customElements.define("cs-chart-view", ChartView);
