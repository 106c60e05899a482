// Tells a patient what happens if they lose their phone, and lists the grants that a loss has suspended.
// It also lets a guardian approve the recovery of the person they represent.

import { html, nothing } from "lit";
import { actionButton } from "../parts/action-button.ts";
import { form, InputError } from "../parts/form.ts";
import { Page } from "../parts/page.js";
import { ensureBackup } from "./readiness.ts";
import { describeRecovery, openRecoveries, type Recovery, recoveryNumber } from "./recoveries.ts";
import { loadReview, type Review, reviewList } from "./suspended-grants.ts";
import { t } from "./texts.ts";

class RecoveryPage extends Page {
  #recoveries: Recovery[] = [];
  #review: Review = { grants: [], classes: {} };

  override async load(): Promise<void> {
    // The list is the logged-in person's, whoever's records are selected.
    this.#review = await loadReview(this.session);
    if (!this.isOwn) this.#recoveries = await openRecoveries(this.session, this.patient);
    // If this fails, the page offers a button that shows why.
    else if (this.home.mayBackUp) await ensureBackup(this.session, this.home).catch(() => {});
  }

  override view(): unknown {
    return html`${reviewList(this.session, this.#review, () => this.reload())}${this.#recovery()}`;
  }

  #recovery(): unknown {
    if (this.isOwn) return this.#advice();
    return this.#recoveries.length ? this.#recoveries.map((one) => this.#approval(one)) : html`<p>${t("recovery.none")}</p>`;
  }

  #advice(): unknown {
    const backUp = async (): Promise<void> => {
      await ensureBackup(this.session, this.home);
      this.requestUpdate();
    };
    return html`${this.#review.grants.length ? html`<h2>${t("recovery.steps")}</h2>` : nothing}
      <ol>${["recovery.step1", "recovery.step2", "recovery.step3"].map((key) => html`<li>${t(key)}</li>`)}</ol>
      <h2>${t("recovery.returns")}</h2>
      <p>${t("recovery.returns.what")}</p>
      <p role="status">${t(this.home.kept.backup ? "recovery.prepared" : "recovery.unprepared")}</p>
      ${this.home.kept.backup ? nothing : actionButton({ label: t("recovery.prepare"), style: "primary", run: backUp })}
      <h2>${t("recovery.quicker")}</h2>
      <ul><li><a href="#/device">${t("device.title")}</a></li><li><a href="#/wallet">${t("recovery.words")}</a></li></ul>`;
  }

  #approval(one: Recovery): unknown {
    const { session, patient } = this;
    const approve = async (typed: string): Promise<void> => {
      if (typed.replace(/\D/g, "") !== recoveryNumber(one.key)) throw new InputError(t("pairing.wrongNumber"), "number");
      await session.act("recovery.approve", { patient, key: one.key });
      await this.reload();
    };
    return html`${describeRecovery(session, one)}
      ${one.approved_by.includes(session.identity) ? html`<p class="told" role="status">${t("recovery.youApproved")}</p>` : form({
        button: t("recovery.approve"),
        fields: [{ name: "number", label: t("recovery.number"), hint: t("recovery.number.hint") }],
        submit: (values) => approve(values.text("number")),
      }, one.key)}`;
  }
}
customElements.define("cs-recovery", RecoveryPage);
