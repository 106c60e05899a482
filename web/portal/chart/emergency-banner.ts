// <cs-emergency-banner .source> tells a clinician that they have emergency access to a chart, and when it ends.

import { html, nothing } from "lit";
import { openUntil, PURPOSE } from "../../client/emergency.js";
import { moment, t } from "../parts/language.js";
import { SourceElement } from "../records/source-element.ts";

class EmergencyBanner extends SourceElement {
  static override properties = { untilMs: { state: true } };
  /** The end of the clinician's emergency access. It is 0 if they have none, and undefined if the ledger has not answered. */
  declare untilMs: number | undefined;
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
  }

  override render(): unknown {
    const { purpose, patient } = this.source;
    const when = this.untilMs ? moment(this.untilMs) : "";
    if (purpose !== PURPOSE) {
      return when ? html`<p class="chart-notice">${t("glass.open", { when })} <a href="#/chart/${patient}/${PURPOSE}">${t("chart.emergency.use")}</a></p>` : nothing;
    }
    const text = when ? t("chart.emergency", { when }) : t(this.untilMs === 0 ? "chart.emergency.over" : "chart.emergency.unknown");
    return html`<p class="chart-notice strong" role="status">${text}</p>`;
  }
}
customElements.define("cs-emergency-banner", EmergencyBanner);
