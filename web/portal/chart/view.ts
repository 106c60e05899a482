// `<cs-chart-view .source>` renders a live chart: banner, tabs and search. Clinicians, patients and guests all use it.

import { html, nothing, type PropertyDeclarations, type TemplateResult } from "lit";
import type { Category } from "../../clinical/index.ts";
import { language, t } from "../parts/language.js";
import "../records/chart-status.ts";
import { SourceElement } from "../records/source-element.ts";
import type { ChartSource } from "../records/source.ts";
import { alertBar, identityBar, identityOf, limitsBar, type KnownIdentity } from "./banner.ts";
import { contextOf, isSensitive, type ChartContext, type PortalItem, type PortalRecord } from "./context.ts";
import { inboxRecords, label, newRecords, searchResults, section, summary, timeline, type Tab } from "./sections.ts";
import { loadNames } from "./source-names.ts";

export const TABS: Record<"clinician" | "patient", Tab[]> = {
  clinician: ["summary", "medications", "results", "problems", "allergies", "immunizations", "documents", "encounters", "timeline"],
  patient: ["timeline", "medications", "allergies", "results", "problems", "immunizations", "documents", "encounters"],
};
/** A patient who is logged in has a page for each of these lists, in place of a tab. */
export const OWN_PAGES: Partial<Record<Tab, string>> = { medications: "#/medicines", immunizations: "#/vaccinations" };
const NO_RECORDS: PortalRecord[] = [];

/** The charts in which the patient has hidden sensitive records from onlookers. The choice applies on every page. */
const hidingSensitive = new WeakSet<ChartSource>();

/** What a page adds to the chart. */
export interface Additions {
  /** Links next to the patient's name. */
  actions?: unknown;
  /** A message that stays on the screen with the patient's name. */
  warning?: unknown;
  /** Panels beside the records. */
  side?: unknown;
  /** If true, the reader may use the panels but no records, so the view shows nothing about records. */
  hasOnlyPanels?: boolean;
  /** Buttons on a line of a reconciled list. The lines render again if this is another function. */
  itemActions?: (item: PortalItem) => unknown;
  /** Messages below the banner. */
  notice?: unknown;
  /** A message above every list of medications. */
  medicationNotice?: unknown;
  /** When the reader last opened this chart. */
  lastVisitMs?: number;
  /** The records of the inbox item from which the reader came. The summary starts with them. */
  inboxRecordIds?: string[];
}

export class ChartView extends SourceElement {
  static override properties: PropertyDeclarations = {
    tab: {}, hasTabs: { attribute: false }, known: { attribute: false }, extraRecords: { attribute: false }, additions: { attribute: false },
    query: { state: true }, category: { state: true }, listsNewRecords: { state: true },
  };

  declare tab: Tab;
  /** Without tabs, the view shows only `tab`, and links to *My records* for the others. */
  declare hasTabs: boolean;
  /** The default is all tabs of the reader's audience. */
  declare tabs?: Tab[];
  /** What the page knows about the patient without the chart. */
  declare known: KnownIdentity;
  /** Records from applications, such as prescriptions. */
  declare extraRecords: PortalRecord[];
  declare additions: Additions;
  declare query: string;
  declare category: Category | "";
  declare listsNewRecords: boolean;

  #context!: ChartContext;
  #inputs: unknown[] = [];

  constructor() {
    super();
    Object.assign(this, { tab: "summary", hasTabs: true, known: {}, extraRecords: NO_RECORDS, additions: {}, query: "", category: "", listsNewRecords: false });
  }

  /** Describes the records again only if they or the language have changed, because that is the slow step. */
  override willUpdate(): void {
    const { source, extraRecords } = this;
    const { lastVisitMs } = this.additions;
    if (this.#context && this.#context.lastVisitMs !== lastVisitMs) this.#context = { ...this.#context, lastVisitMs };
    const hidesSensitive = hidingSensitive.has(source);
    const inputs = [source, source.records, extraRecords, hidesSensitive, language(), this.additions.itemActions];
    if (inputs.every((input, index) => input === this.#inputs[index])) return;
    this.#inputs = inputs;
    const records = [...source.records, ...extraRecords];
    this.#context = { ...contextOf(source, records, hidesSensitive), itemActions: this.additions.itemActions, lastVisitMs };
    void this.#showNames(records);
    this.dispatchEvent(new CustomEvent("described", { detail: this.#context.chart }));
  }

  async #showNames(records: PortalRecord[]): Promise<void> {
    const { session, institution } = this.source;
    if (!(await loadNames(session, [...records.map((record) => record.source), ...(institution ? [institution.id] : [])]))) return;
    this.#context = { ...this.#context }; // Lines render again only if their context is another object.
    this.requestUpdate();
  }

  override render(): TemplateResult {
    const context = this.#context;
    const identity = identityOf(context, this.known);
    const isPatient = context.audience === "patient";
    const { actions, warning, notice, side } = this.additions;
    if (this.additions.hasOnlyPanels) {
      return html`<div class="chart ${context.audience}">${identityBar(identity, actions, warning)}${notice}<div class="side-panels">${side}</div></div>`;
    }
    if ((this.source.failure as { code?: string } | null)?.code === "gateway.reason_required" && !side) {
      return html`<div class="chart ${context.audience}">${identityBar(identity, actions, warning)}<cs-chart-status .source=${this.source}></cs-chart-status></div>`;
    }
    const isSelected = this.hasTabs && !this.query.trim();
    return html`<div class="chart ${context.audience}">
      ${isPatient && !identity.name && !identity.born ? nothing : identityBar(isPatient ? { ...identity, identifiers: [] } : identity, actions, warning)}
      ${isPatient && this.tab !== "summary" ? nothing : alertBar(context, identity)}${limitsBar(context)}
      <cs-chart-status .source=${this.source}></cs-chart-status>${notice}
      <div class="chart-body ${side ? "has-panels" : ""}">${side ? html`<div class="side-panels">${side}</div>` : nothing}<div class="chart-records">
      <div class="toolbar">${this.hasTabs ? this.#tabs(context) : nothing}
        <input type="search" autocomplete="off" dir="auto" aria-label=${label(context, "search")} placeholder=${label(context, "search")}
          .value=${this.query} @input=${(event: Event) => (this.query = (event.target as HTMLInputElement).value)}>
        ${isPatient ? this.#sensitiveSwitch() : nothing}</div>
      <div id="chart-panel" role=${this.hasTabs ? "tabpanel" : nothing} aria-labelledby=${isSelected ? `tab-${this.tab}` : nothing}>${this.#panel(context)}</div>
      </div></div>
    </div>`;
  }

  #tabs(context: ChartContext): TemplateResult {
    return html`<div role="tablist" aria-label=${t("chart.sections")} @keydown=${this.#moveFocus}>${(this.tabs ?? TABS[context.audience]).map((tab) => html`
      <button role="tab" id="tab-${tab}" aria-controls="chart-panel" aria-selected=${tab === this.tab && !this.query.trim()}
        tabindex=${tab === this.tab ? 0 : -1} @click=${() => this.#open(tab)}>${label(context, tab)}</button>`)}</div>`;
  }

  #moveFocus = (event: KeyboardEvent): void => {
    const tabs = this.tabs ?? TABS[this.#context.audience];
    const index = tabs.indexOf(this.tab);
    const next = { ArrowRight: (index + 1) % tabs.length, ArrowLeft: index - 1, Home: 0, End: -1 }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    void this.#open(tabs.at(next) ?? this.tab);
  };

  async #open(tab: Tab): Promise<void> {
    if (!this.hasTabs) {
      location.hash = OWN_PAGES[tab] ?? `#/records/${tab}`;
      return;
    }
    [this.tab, this.query] = [tab, ""];
    await this.updateComplete;
    this.querySelector<HTMLElement>(`#tab-${tab}`)?.focus();
  }

  #panel(context: ChartContext): unknown {
    const { tab, additions } = this;
    if (this.query.trim()) return searchResults(context, this.query);
    if (tab === "timeline") return timeline(context, this.category, (category) => (this.category = category));
    if (tab === "summary") {
      return html`${inboxRecords(context, additions.inboxRecordIds ?? [])}${newRecords(context, this.listsNewRecords, () => (this.listsNewRecords = !this.listsNewRecords))}
        ${additions.medicationNotice}${summary(context, (next) => this.#open(next))}`;
    }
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
