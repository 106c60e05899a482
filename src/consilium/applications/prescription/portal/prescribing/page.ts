// The menu's Prescribe page leads to a patient's chart, where prescribing happens. It also lists the drafts that wait for a signature.

import { html, nothing } from "lit";
import { fromBase64 } from "consilium-web/client/base64.js";
import { openChart } from "consilium-web/portal/chart/open-chart.ts";
import { t, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { type FoundPatient, patientPicker } from "consilium-web/portal/parts/patient-picker.ts";
import "./draft-review.ts";
import type { WaitingDraft } from "./draft-review.ts";
import "./paper.ts";

class PrescribePage extends WorkPage {
  protected readonly application = "prescription";
  #drafts: WaitingDraft[] = [];
  #reviewedDraft: WaitingDraft | null = null;

  override async load(): Promise<void> {
    const rows = this.may("prescription.prescribe") ? await this.api.get<(Omit<WaitingDraft, "text"> & { text: string })[]>("drafts") : [];
    this.#drafts = rows.map((row) => ({ ...row, text: fromBase64(row.text) }));
  }

  #review(draft: WaitingDraft | null): void {
    this.#reviewedDraft = draft;
    if (draft) this.requestUpdate();
    else void this.reload();
  }

  override view(): unknown {
    const { shift } = this;
    if (this.#reviewedDraft) {
      return html`<cs-draft-review .shift=${shift} .draft=${this.#reviewedDraft}></cs-draft-review>
        <p><button class="link" @click=${() => this.#review(null)}>${t("prescribe.back")}</button></p>`;
    }
    if (this.path[0] === "paper") return html`<h2>${t("prescribe.paper")}</h2><cs-paper-prescribing .shift=${shift}></cs-paper-prescribing>`;
    return html`${patientPicker({ shift, pick: (patient: FoundPatient | null) => patient && openChart(shift, patient.id, "prescribe") })}
      <p><a href="#/prescribe/paper">${t("prescribe.paper")}</a></p>
      ${this.#drafts.length ? html`<h2>${t("prescribe.waiting")}</h2>
        <ul>${this.#drafts.map((draft) => html`<li><button class="link" @click=${() => this.#review(draft)}>
          ${[draft.patient, draft.medication].filter(Boolean).join(": ")}</button></li>`)}</ul>` : nothing}`;
  }
}
customElements.define("cs-prescribe", PrescribePage);
