// Tells a clinician above a chart that the patient's death is attested.

import { html, nothing, type PropertyValues, type TemplateResult } from "lit";
import { type VitalStatus, vitalStatus } from "../../client/family.ts";
import type { Session } from "../../client/session.js";
import { Part } from "../parts/part.js";
import { t } from "./texts.ts";

class ChartDeathNotice extends Part {
  static override properties = { session: { attribute: false }, patient: { attribute: false }, stage: { state: true } };
  declare session: Session;
  declare patient: string;
  declare stage: VitalStatus["stage"] | undefined;

  override willUpdate(changed: PropertyValues): void {
    // If the node does not answer, the chart shows the error.
    if (changed.has("patient")) vitalStatus(this.session, this.patient).then(({ stage }) => (this.stage = stage), () => {});
  }

  override render(): TemplateResult | typeof nothing {
    if (!this.stage || this.stage === "living") return nothing;
    return html`<p class="chart-notice strong">${t(this.stage === "deceased" ? "deaths.chart.deceased" : "deaths.chart.reported")}
      <a href="#/deaths/${this.patient}">${t("deaths.chart.details")}</a></p>`;
  }
}
customElements.define("cs-chart-death-notice", ChartDeathNotice);
