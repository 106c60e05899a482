// The chart pages of a patient or representative: *Home*'s summary, *My records* (`#/records/results` opens a tab), *My medicines*
// and *Vaccinations*.

import { html, nothing, type PropertyDeclarations, type TemplateResult } from "lit";
import type { Session } from "../../client/session.js";
import { isTracked } from "../../clinical/care-plans.ts";
import type { Home } from "../home.js";
import { refreshSummaries } from "../offline/summary.ts";
import type { Prescriptions } from "../parts/hooks.ts";
import { about, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { learnPersonName } from "../parts/people.ts";
import "../parts/refusal.js";
import { SourceController } from "../records/controller.ts";
import type { ChartSource } from "../records/source.ts";
import { walletSource } from "../records/wallet-source.ts";
import "../records/withhold.ts";
import type { PortalChart } from "./context.ts";
import { loadPrescriptions } from "./prescriptions.ts";
import type { Tab } from "./sections.ts";
import { OWN_PAGES, TABS } from "./view.ts";

const RECORD_TABS = TABS.patient.filter((tab) => !OWN_PAGES[tab]);
const NO_PRESCRIPTIONS: Prescriptions = { records: [], unavailable: () => nothing };

abstract class PatientPage extends Part {
  static override properties: PropertyDeclarations = { prescriptions: { state: true } };

  // The shell sets these before it attaches the page.
  declare session: Session;
  declare home: Home;
  declare patient: string;
  declare path: string[];
  declare prescriptions: Prescriptions;

  protected readonly controller = new SourceController(this, () => this.source);

  protected get source(): ChartSource {
    return walletSource(this);
  }

  protected get isOwn(): boolean {
    return this.patient === this.session.identity;
  }

  override connectedCallback(): void {
    super.connectedCallback();
    this.prescriptions = NO_PRESCRIPTIONS;
    void this.#loadPrescriptions();
  }

  override updated(): void {
    refreshSummaries(this.source, this.home).catch(() => {}); // The card shows its date, and the next visit tries again.
  }

  async #loadPrescriptions(): Promise<void> {
    this.prescriptions = { ...NO_PRESCRIPTIONS, unavailable: () => html`<p class="busy hidden" role="status">${t("shell.loading")}</p>` };
    try {
      const found = await loadPrescriptions(this.session, this.home.thingsOf(this.patient));
      this.prescriptions = found.records.length ? found : { ...found, records: NO_PRESCRIPTIONS.records };
    } catch (error) {
      this.prescriptions = { ...NO_PRESCRIPTIONS, unavailable: () => html`<p>${t("chart.prescriptions.failed")}</p>
        <cs-refusal .error=${error} .retry=${() => this.#loadPrescriptions()}></cs-refusal>` };
    }
  }

  protected chart(tab: Tab, hasTabs: boolean): TemplateResult {
    const { source, prescriptions } = this;
    const isEmpty = !source.loading && !source.failure && !source.records.length && !prescriptions.records.length;
    const notice = isEmpty && !OWN_PAGES[tab] ? html`<p>${about(this.isOwn, "records.none")}</p>` : nothing;
    const described = ({ detail }: CustomEvent<PortalChart>) => this.isOwn || learnPersonName(this.session, this.patient, detail.banner.name);
    return html`<cs-chart-view .source=${source} tab=${tab} .hasTabs=${hasTabs} .tabs=${RECORD_TABS} .extraRecords=${prescriptions.records}
      .additions=${{ notice, medicationNotice: prescriptions.unavailable() }} @described=${described}></cs-chart-view>`;
  }
}

customElements.define("cs-home", class extends PatientPage {
  override render(): TemplateResult {
    const hasPlans = this.source.records.some(({ resource }) => isTracked(resource));
    // Most patients have no plan, so the first view does not load the cards.
    if (hasPlans) import("../care-plans/home-cards.ts").catch(() => {}); // The plans are also among the records.
    return html`${hasPlans ? html`<cs-plan-cards .source=${this.source}></cs-plan-cards>` : nothing}${this.chart("summary", false)}`;
  }
});

customElements.define("cs-records", class extends PatientPage {
  override connectedCallback(): void {
    super.connectedCallback();
    const address = OWN_PAGES[this.path[0] as Tab];
    if (typeof address === "string") location.replace(address);
  }

  override render(): TemplateResult {
    return html`<cs-withheld-parts .source=${this.source}></cs-withheld-parts>${this.chart(RECORD_TABS.find((tab) => tab === this.path[0]) ?? RECORD_TABS[0], true)}`;
  }
});

customElements.define("cs-medications", class extends PatientPage {
  override render(): TemplateResult {
    return this.chart("medications", false);
  }
});

customElements.define("cs-immunizations", class extends PatientPage {
  override render(): TemplateResult {
    return this.chart("immunizations", false);
  }
});
