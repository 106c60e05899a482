// The chart pages of a patient or representative: *My records* (`#/records/results` opens a tab), *My medicines* and *Vaccinations*.

import { html, nothing, type TemplateResult } from "lit";
import { about } from "../parts/language.js";
import { learnPersonName } from "../parts/people.ts";
import "../records/withhold.ts";
import type { PortalChart } from "./context.ts";
import type { Tab } from "./sections.ts";
import { OWN_PAGES, TABS } from "./view.ts";
import { WalletChartPage } from "./wallet-chart-page.ts";

const RECORD_TABS = TABS.patient.filter((tab) => !OWN_PAGES[tab]);

abstract class PatientPage extends WalletChartPage {
  protected chart(tab: Tab, hasTabs: boolean): TemplateResult {
    const { source, prescriptions } = this;
    const isEmpty = !source.loading && !source.failure && !source.records.length && !prescriptions.records.length;
    const notice = isEmpty && !OWN_PAGES[tab] ? html`<p>${about(this.isOwn, "records.none")}</p>` : nothing;
    const described = ({ detail }: CustomEvent<PortalChart>) => this.isOwn || learnPersonName(this.session, this.patient, detail.banner.name);
    return html`<cs-chart-view .source=${source} tab=${tab} .hasTabs=${hasTabs} .tabs=${RECORD_TABS} .extraRecords=${prescriptions.records}
      .additions=${{ notice, medicationNotice: prescriptions.unavailable() }} @described=${described}></cs-chart-view>`;
  }
}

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
