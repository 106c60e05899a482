// A patient's insurance cards, with the QR code that providers scan.

import { html, nothing, type TemplateResult } from "lit";
import { isoDay } from "consilium-web/portal/parts/columns.ts";
import { form } from "consilium-web/portal/parts/form.ts";
import { t } from "consilium-web/portal/parts/language.js";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import { memberCard } from "../member-card.ts";
import type { Insurance } from "./lookup.ts";
import { loadSavedCards, removeCard, saveCard } from "./saved-cards.ts";

type NamedInsurance = Insurance & { payerName: string };

class CardsPage extends Page {
  #insurances: NamedInsurance[] = [];

  override async load(): Promise<void> {
    const insurances = await loadSavedCards(this.session, this.storage);
    this.#insurances = await Promise.all(insurances.map(async (one) => ({ ...one, payerName: calledText(await nameOf(this.session, one.payer)) })));
  }

  override view(): unknown {
    return html`${this.#insurances.length ? this.#insurances.map((insurance) => this.#card(insurance)) : html`<p class="soft">${t("insurance.none")}</p>`}
      <h2>${t("insurance.add")}</h2>
      ${form({
        fields: [{ name: "code", type: "scan", label: t("insurance.code"), hint: t("insurance.code.hint") }],
        button: t("insurance.save"),
        submit: async (values) => {
          await saveCard(this.session, this.storage, values.text("code"));
          await this.reload(".member-card h2");
        },
      })}`;
  }

  #card({ card, coverage, payerName: payer }: NamedInsurance): TemplateResult {
    const { memberName, memberNumber, planName, firstDay, lastDay, isCancelled, isReplaced } = coverage;
    const hasEnded = isCancelled || (lastDay !== null && lastDay < isoDay(new Date()));
    return html`<section class="insurance">
      ${hasEnded ? html`<p class="told">${t(isReplaced ? "insurance.replaced" : "insurance.ended", { payer })}</p>` : nothing}
      ${memberCard({ payer, member: memberName, number: memberNumber, plan: planName, firstDay, lastDay, code: isCancelled ? "" : card.providerCode })}
      ${hasEnded ? nothing : html`<details><summary>${t("insurance.lost")}</summary><p>${t("insurance.lost.steps", { payer })}</p></details>`}
      <button type="button" class="link" @click=${() => this.#remove(card.privateCode)}>${t("insurance.remove")}</button></section>`;
  }

  async #remove(privateCode: string): Promise<void> {
    const [title, shows] = [t("insurance.remove"), html`<p>${t("insurance.remove.effect")}</p>`];
    if (await sign({ title, shows, button: t("insurance.remove.confirm"), danger: true, act: () => removeCard(this.storage, privateCode) })) await this.reload();
  }
}
customElements.define("cs-insurance", CardsPage);
