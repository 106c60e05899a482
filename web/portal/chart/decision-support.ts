// The chart's panel with the cards of the hook `patient-view`: alerts, overdue care, adherence and risk estimates.

import { html } from "lit";
import { type Card, cardsView } from "../parts/cds-cards.ts";
import { Api, t } from "../parts/kit.ts";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import type { ChartPage } from "./extensions.ts";

class DecisionSupportPanel extends Part {
  declare chart: ChartPage;
  #cards: Card[] | undefined;
  #error: unknown;

  override connectedCallback(): void {
    super.connectedCallback();
    void this.#load();
  }

  async #load(): Promise<void> {
    const { shift, patient, source } = this.chart;
    const body = { hook: "patient-view", hookInstance: crypto.randomUUID(), context: { userId: `Practitioner/${shift.practitioner}`, patientId: patient } };
    [this.#cards, this.#error] = [undefined, undefined];
    this.requestUpdate();
    try {
      const response = await new Api(shift, "").request("POST", "/cds-services/patient-view", { body, headers: { "Purpose-Of-Use": source.purpose } });
      this.#cards = ((await response.json()) as { cards: Card[] }).cards;
    } catch (error) {
      this.#error = error;
    }
    this.requestUpdate();
  }

  override render(): unknown {
    if (this.#error) return html`<cs-refusal .error=${this.#error} .retry=${() => this.#load()}></cs-refusal>`;
    if (!this.#cards) return html`<p class="busy" role="status">${t("shell.loading")}</p>`;
    return html`<div class="cds-cards"><h3>${t("cds.results")}</h3>${cardsView(this.#cards)}
      <p class="soft">${t("cds.adherenceLimit")}</p>
      <p><button class="link" @click=${() => this.#load()}>${t("cds.retry")}</button></p></div>`;
  }
}
customElements.define("cs-decision-support", DecisionSupportPanel);
