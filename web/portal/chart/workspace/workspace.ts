// `<cs-workspace .source>` lays out a chart for staff: the banner, the side navigation, the open section, and the forms beside it.

import { html, nothing, type PropertyDeclarations, type TemplateResult } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { repeat } from "lit/directives/repeat.js";
import type { Category } from "../../../clinical/index.ts";
import { valuesTable } from "../../inbox/values.ts";
import { actionButton } from "../../parts/action-button.ts";
import { menu } from "../../parts/dropdown.ts";
import { icon } from "../../parts/icons.ts";
import { t } from "../../parts/language.js";
import "../../records/chart-reason.ts";
import { ACCEPTANCE_PANEL, deliveriesOf } from "../acceptance.ts";
import type { ChartContext } from "../context.ts";
import "../emergency-banner.ts";
import type { ChartAction, PanelValues } from "../extensions.ts";
import { entryList } from "../lists.ts";
import { bannerItems, card, ofCategory, optionalCard, searchResults, section, type Tab, timeline } from "../sections.ts";
import { answersLine, failureCode, releaseNotices, sourcesAndAccess } from "./answers.ts";
import { type CardLinks, link, medicinesCard, problemsCard, rankedMedicines, resultsCard, vitalsCard } from "./cards.ts";
import { clockAt, shortDay } from "./marks.ts";
import { navigation } from "./navigation.ts";
import "./news-card.ts";
import type { OpenItems } from "./open-items.ts";
import { detailsAndContacts, patientBanner } from "./patient-banner.ts";
import "./results-page.ts";
import type { ResultsPart } from "./results-page.ts";
import { StaffChart } from "./staff-chart.ts";

/** The banner has a button for each of these actions, and its menu has the others. */
const MAIN_ACTIONS = ["note", "prescribe", "order"];
const REVIEW_ACTION = "reconcile";

/** What the page adds to the records. */
export interface WorkspaceAdditions extends Pick<ChartContext, "itemActions"> {
  actions?: ChartAction[];
  openPanels?: string[];
  openPanel?(id: string, values?: PanelValues): void;
  /** The open panels. */
  side?: unknown;
  /** Messages below the banner. */
  notice?: unknown;
  /** The patient's appointments, the next one first. */
  visits?: unknown[];
  /** If true, the reader may use the panels but no records. */
  hasOnlyPanels?: boolean;
  /** When the reader last opened this chart. It is null on a first visit, and undefined while it is unknown. */
  lastVisitMs?: number | null;
  /** The records of the inbox item from which the reader came. The summary starts with them. */
  inboxRecordIds?: string[];
  openItems?: OpenItems;
}

class Workspace extends StaffChart {
  static override properties: PropertyDeclarations = {
    tab: {}, additions: { attribute: false }, query: { state: true }, category: { state: true }, resultsPart: { state: true }, openDetails: { state: true },
  };

  declare tab: Tab;
  declare additions: WorkspaceAdditions;
  declare query: string;
  declare category: Category | "";
  declare resultsPart: ResultsPart;
  declare openDetails: "contacts" | "sources" | "";
  /** The navigation and the forms stay below the banner, whose height depends on the patient's allergies. */
  readonly #bannerSize = new ResizeObserver(([{ target }]) =>
    document.documentElement.style.setProperty("--banner-height", `${(target as HTMLElement).offsetHeight}px`));

  constructor() {
    super();
    Object.assign(this, { tab: "summary", additions: {}, query: "", category: "", resultsPart: "results", openDetails: "" });
  }

  override firstUpdated(): void {
    this.#bannerSize.observe(this.querySelector(".chart-header")!);
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    this.#bannerSize.disconnect();
  }

  override willUpdate(): void {
    super.willUpdate();
    const { itemActions, lastVisitMs, openItems } = this.additions;
    const added = { itemActions, lastVisitMs: lastVisitMs ?? undefined, openRecordIds: openItems?.recordIds };
    if (Object.entries(added).some(([name, value]) => this.context[name as keyof typeof added] !== value)) this.context = { ...this.context, ...added };
  }

  override render(): TemplateResult {
    const { context, source, additions: { side, notice, hasOnlyPanels } } = this;
    const needsReason = failureCode(source) === "gateway.reason_required";
    const isDenied = failureCode(source) === "policy.denied";
    const hasRecords = !isDenied && !needsReason;
    return html`<div class="workspace ${hasRecords ? "has-records" : ""} ${side ? "has-panels" : ""}">
      <div class="chart-header">${patientBanner(context, this.known, hasRecords ? this.#detailsLink("contacts") : nothing, hasRecords)}
        <div class="chart-actions">${this.#actions()}${needsReason ? this.#emergencyLink("button second") : nothing}</div>${this.#nextVisit()}
        <cs-emergency-banner .source=${source}></cs-emergency-banner></div>
      ${hasRecords ? this.#navigation() : nothing}
      ${side ? html`<div class="side-panels">${side}</div>` : nothing}
      <div class="chart-records">${needsReason ? html`<cs-chart-reason .source=${source}></cs-chart-reason>` : nothing}
        ${hasRecords ? this.#status() : isDenied && !hasOnlyPanels ? answersLine(context) : nothing}${notice}
        ${hasRecords ? html`<div id="chart-panel" role="tabpanel" tabindex="-1" aria-labelledby=${this.query.trim() ? nothing : `tab-${this.tab}`}>${this.#section()}</div>` : nothing}</div></div>`;
  }

  #actionButton({ id, label }: ChartAction, className: string, symbol: unknown = nothing): TemplateResult {
    const { openPanels, openPanel } = this.additions;
    return html`<button class=${className} id="action-${id}" aria-expanded=${Boolean(openPanels?.includes(id))} @click=${() => openPanel?.(id)}>${symbol}${label}</button>`;
  }

  #actions(): TemplateResult {
    const visible = (this.additions.actions ?? []).filter(({ isHidden }) => !isHidden);
    const main = MAIN_ACTIONS.flatMap((id) => visible.find((action) => action.id === id) ?? []);
    const others = visible.filter((action) => !main.includes(action));
    // A receptionist has none of the main actions, so hers need no menu.
    const [inBanner, inMenu] = this.additions.hasOnlyPanels ? [visible, []] : [main, others];
    return html`${repeat(inBanner, ({ id }) => id, (action, index) => this.#actionButton(action, index ? "second" : ""))}
      ${inMenu.length ? menu(t("workspace.more"), repeat(inMenu, ({ id }) => id, (action) => this.#actionButton(action, "quiet")), "button second") : nothing}`;
  }

  #nextVisit(): unknown {
    const [next, ...later] = this.additions.visits ?? [];
    const recorded = this.context.chart.upcoming.find(({ date }) => date)?.date;
    const visit = next ?? (recorded && link([shortDay(recorded), recorded.time].filter(Boolean).join(", "), () => this.#open("encounters")));
    return visit ? html`<div class="next-visit"><span class="soft">${t("workspace.nextVisit")}</span>${visit}
      ${later.length ? menu(t("workspace.moreVisits", { count: later.length }), later) : nothing}</div>` : nothing;
  }

  /** A role that shows only part of the chart cannot declare an emergency. */
  #emergencyLink(className: string, symbol: unknown = nothing): unknown {
    const { rolePurpose, patient } = this.source;
    return rolePurpose ? nothing : html`<a class=${className} href="#/glass/${patient}">${symbol}${t("chart.glass")}</a>`;
  }

  #offers(id: string): boolean {
    return Boolean(this.additions.actions?.some((action) => action.id === id && !action.isHidden));
  }

  #navigation(): TemplateResult {
    const linked = this.#offers("note") ? this.additions.actions!.filter(({ hasLink }) => hasLink) : [];
    return navigation(this.context, {
      tab: this.tab, query: this.query, openTab: (tab) => this.#open(tab), search: (query) => (this.query = query),
      panels: linked.map((action) => this.#actionButton(action, "", icon(action.id))), emergency: this.#emergencyLink("", icon("emergency")),
    });
  }

  #detailsLink(name: "contacts" | "sources", label = t(`workspace.show.${name}`)): TemplateResult {
    const toggle = () => {
      this.openDetails = this.openDetails === name ? "" : name;
      scrollTo(0, 0);
    };
    return html`<button class="link" aria-expanded=${this.openDetails === name} @click=${toggle}>${label}</button>`;
  }

  /** *Sources and access* stays on the page while it is closed, because it withdraws the requests that the patient has answered. */
  #status(): TemplateResult {
    const { context, source, openDetails } = this;
    const lacksConsent = source.access !== "open" && !source.rolePurpose;
    const deliveries = this.additions.actions?.some(({ id }) => id === ACCEPTANCE_PANEL) ? deliveriesOf(source) : [];
    const acceptanceLinks = deliveries.map((records) => html`<li>${link(
      t("workspace.delivery", { count: records.length, name: context.sourceName(records[0].source), date: clockAt(records[0].recordedMs) }),
      () => this.additions.openPanel?.(ACCEPTANCE_PANEL, { records: records.map(({ recordId }) => recordId).join() }))}</li>`);
    const controls = html`${lacksConsent ? [this.#detailsLink("sources", t("workspace.request")), this.#emergencyLink("")] : nothing}
      ${deliveries.length ? this.#detailsLink("sources", t("workspace.acceptLink")) : nothing}${this.#detailsLink("sources")}`;
    const details = (name: string, content: unknown) => html`<section class="card chart-details" data-section=${name} ?hidden=${openDetails !== name}>
      <header><h2>${t(`workspace.show.${name}`)}</h2></header><div>${content}</div></section>`;
    return html`${answersLine(context, controls)}${details("sources", sourcesAndAccess(context, acceptanceLinks))}
      ${openDetails === "contacts" ? details("contacts", detailsAndContacts(context, this.known)) : nothing}`;
  }

  async #open(tab: Tab, resultsPart: ResultsPart = "results"): Promise<void> {
    [this.tab, this.query, this.resultsPart] = [tab, "", resultsPart];
    await this.updateComplete;
    scrollTo(0, 0);
    [`#tab-${tab}`, "#chart-panel"].map((selector) => this.querySelector<HTMLElement>(selector)).find((element) => element?.checkVisibility())?.focus({ preventScroll: true });
  }

  get #links(): CardLinks {
    const { actions, openPanel } = this.additions;
    const canReview = this.#offers("note") && actions!.some(({ id }) => id === REVIEW_ACTION);
    return {
      openTab: (tab, part) => this.#open(tab, part),
      add: this.#offers("entry") ? (kind) => openPanel?.("entry", { kind }) : undefined,
      reviewMedicines: canReview ? () => openPanel?.(REVIEW_ACTION) : undefined,
    };
  }

  #section(): unknown {
    const { context, tab, source, additions: { openItems, openPanel } } = this;
    if (this.query.trim()) return searchResults(context, this.query);
    if (tab === "summary") return this.#summary();
    if (tab === "timeline") return timeline(context, this.category, (category) => (this.category = category));
    if (tab === "results") return keyed(this.resultsPart, html`<cs-results-page .context=${context} .openItems=${openItems} .section=${this.resultsPart}></cs-results-page>`);
    const omitted = tab === "medications" ? rankedMedicines(context).filter(({ state }) => state === "omitted") : [];
    const kind = ({ problems: "problem", allergies: "allergy" } as Partial<Record<Tab, string>>)[tab];
    const action = tab === "medications" ? link(t("workspace.review"), this.#links.reviewMedicines)
      : kind && this.#offers("entry") ? link(t(tab === "problems" ? "workspace.addProblem" : "workspace.addAllergy"), () => openPanel?.("entry", { kind })) : nothing;
    return html`${tab === "documents" ? releaseNotices(source) : nothing}${omitted.map(({ item }) => html`<p class="chart-notice omission"><b><bdi>${item.title}</bdi></b>: ${t("workspace.omitted")}</p>`)}
      ${section(context, tab, action)}
      ${tab === "problems" ? [bannerItems(context, "flags"), bannerItems(context, "devices")] : nothing}`;
  }

  #summary(): TemplateResult {
    const { context, additions: { inboxRecordIds = [], lastVisitMs, openItems } } = this;
    const links = this.#links;
    const fromInbox = inboxRecordIds.flatMap((recordId) => context.chart.entry(recordId) ?? []);
    const isIncomplete = fromInbox.length < inboxRecordIds.length && !context.source.loading;
    const waiting = (openItems?.items ?? []).filter(({ parts }) => parts.some(({ record }) => inboxRecordIds.includes(record))).map((item) => html`
      <div class="waiting-item">${valuesTable(item, context)}
        ${actionButton({ label: t("flowsheet.acknowledge"), subject: item.order || item.parts[0].title, run: (key) => openItems!.acknowledge(item, key) })}</div>`);
    return html`${inboxRecordIds.length ? card(context, "fromInbox", html`${waiting}${entryList(context, fromInbox)}
        ${isIncomplete ? html`<p class="empty">${t("chart.fromInbox.missing")}</p>` : nothing}`) : nothing}
      <cs-news-card .context=${context} .links=${links} .isFirstVisit=${lastVisitMs === null}></cs-news-card>
      <div class="summary-cards">
        <div>${problemsCard(context, links)}${vitalsCard(context, links)}${optionalCard(context, "family", ofCategory(context, "family").filter(({ voided }) => !voided))}</div>
        ${medicinesCard(context, links)}${resultsCard(context, links)}</div>`;
  }
}
customElements.define("cs-workspace", Workspace);
