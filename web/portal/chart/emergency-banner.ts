// <cs-emergency-banner .source> tells a clinician that they have emergency access to a chart, when it ends, and whom they can call.

import { html, nothing } from "lit";
import { openUntil, PURPOSE } from "../../client/emergency.js";
import { contactLines, type ContactSource } from "../emergency/contacts.ts";
import { accountsFound, resultFor } from "../emergency/results.ts";
import { omissions } from "../emergency/search.ts";
import { moment, t } from "../parts/language.js";
import type { ClinicianSource } from "../records/index.ts";
import { SourceElement } from "../records/source-element.ts";

class EmergencyBanner extends SourceElement<ClinicianSource> {
  static override properties = { untilMs: { state: true }, otherPatients: { state: true } };
  /** The end of the clinician's emergency access. It is 0 if they have none, and undefined if the ledger has not answered. */
  declare untilMs: number | undefined;
  /** The Patient resources of her other accounts, which the chart leaves out. */
  declare otherPatients: ContactSource[] | undefined;
  #checkedState = "";

  /** Asks the ledger again whenever the chart's scope changes, which it does when an emergency begins or ends. */
  override willUpdate(): void {
    const state = JSON.stringify([this.source.scope, this.source.access, Boolean(this.source.failure)]);
    if (state === this.#checkedState) return;
    this.#checkedState = state;
    void this.#check(state);
  }

  async #check(state: string): Promise<void> {
    const untilMs = await openUntil(this.source.session, this.source.patient).catch(() => this.untilMs);
    if (state === this.#checkedState) this.untilMs = untilMs;
    const { shift, patient, purpose } = this.source;
    if (purpose !== PURPOSE || !untilMs || this.otherPatients) return;
    const reads = accountsFound(shift, patient).slice(1).map((account) => shift.fhir.get(`Patient/${account}`, {}, { "Purpose-Of-Use": purpose }));
    this.otherPatients = (await Promise.allSettled(reads)).flatMap((read) => (read.status === "fulfilled" ? [read.value] : []));
  }

  override render(): unknown {
    const { purpose, patient } = this.source;
    const when = this.untilMs ? moment(this.untilMs) : "";
    if (purpose !== PURPOSE) {
      return when ? html`<p class="chart-notice">${t("glass.open", { when })} <a href="#/chart/${patient}/${PURPOSE}">${t("chart.emergency.use")}</a></p>` : nothing;
    }
    const text = when ? t("chart.emergency", { when }) : t(this.untilMs === 0 ? "chart.emergency.over" : "chart.emergency.unknown");
    const resources = [...this.source.records.map(({ resource }) => resource as ContactSource), ...(when ? this.otherPatients ?? [] : [])];
    const contacts = contactLines(resources, Date.now());
    return html`<p class="chart-notice strong" role="status">${text}</p>
      ${omissions(this.source.shift, resultFor(this.source.shift, patient))}
      ${contacts.length ? html`<details class="chart-notice"><summary>${t("glass.contacts")}</summary>
        <ul>${contacts.map((line) => html`<li><bdi>${line}</bdi></li>`)}</ul></details>` : nothing}`;
  }
}
customElements.define("cs-emergency-banner", EmergencyBanner);
