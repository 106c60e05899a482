// The base class of the pages on which a patient or a representative sees the chart together with her prescriptions.

import { html, nothing, type PropertyDeclarations } from "lit";
import type { Session } from "../../client/session.js";
import type { Home } from "../home.js";
import { refreshSummaries } from "../offline/summary.ts";
import type { Prescriptions } from "../parts/hooks.ts";
import { t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import { SourceController } from "../records/controller.ts";
import type { ChartSource } from "../records/source.ts";
import { walletSource } from "../records/wallet-source.ts";
import { loadPrescriptions } from "./prescriptions.ts";

const NO_PRESCRIPTIONS: Prescriptions = { records: [], unavailable: () => nothing };

export abstract class WalletChartPage extends Part {
  static override properties: PropertyDeclarations = { prescriptions: { state: true } };

  // The shell sets these before it attaches the page.
  declare session: Session;
  declare home: Home;
  declare patient: string;
  declare path: string[];
  declare prescriptions: Prescriptions & { isLoading?: boolean };

  protected readonly controller = new SourceController(this, () => this.source);

  protected get source(): ChartSource {
    return walletSource(this);
  }

  protected get isOwn(): boolean {
    return this.patient === this.session.identity;
  }

  override connectedCallback(): void {
    super.connectedCallback();
    void this.#loadPrescriptions();
  }

  override updated(): void {
    refreshSummaries(this.source, this.home).catch(() => {}); // The card shows its date, and the next visit tries again.
  }

  async #loadPrescriptions(): Promise<void> {
    this.prescriptions = { ...NO_PRESCRIPTIONS, isLoading: true, unavailable: () => html`<p class="busy hidden" role="status">${t("shell.loading")}</p>` };
    try {
      const found = await loadPrescriptions(this.session, this.home.thingsOf(this.patient));
      this.prescriptions = found.records.length ? found : { ...found, records: NO_PRESCRIPTIONS.records };
    } catch (error) {
      this.prescriptions = { ...NO_PRESCRIPTIONS, isIncomplete: true, unavailable: () => html`<p>${t("chart.prescriptions.failed")}</p>
        <cs-refusal .error=${error} .retry=${() => this.#loadPrescriptions()}></cs-refusal>` };
    }
  }
}
