// A patient's insurance cards, the providers that may bill with them, and the visits that are not billed yet.

import { html, nothing, type TemplateResult } from "lit";
import { actionButton } from "consilium-web/portal/parts/action-button.ts";
import { formatDate, isoDay } from "consilium-web/portal/parts/columns.ts";
import { form } from "consilium-web/portal/parts/form.ts";
import { listed, t } from "consilium-web/portal/parts/language.js";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import { memberCard } from "../member-card.ts";
import { money } from "../words.ts";
import type { Card } from "./card.ts";
import type { Insurance } from "./lookup.ts";
import { choosePayment, hasCard, loadProviders, type Payment, type Provider, shareCard, type UnbilledVisit } from "./providers.ts";
import { loadSavedCards, removeCard, saveCard } from "./saved-cards.ts";

type NamedInsurance = Insurance & { payerName: string };

class CardsPage extends Page {
  #insurances: NamedInsurance[] = [];
  #providers: Provider[] = [];
  #unreached: string[] = [];

  override async load(): Promise<void> {
    const [insurances, { providers, unreached }] = await Promise.all([loadSavedCards(this.session, this.storage), loadProviders(this.session, this.patient)]);
    [this.#providers, this.#unreached] = [providers, unreached];
    this.#insurances = await Promise.all(insurances.map(async (one) => ({ ...one, payerName: calledText(await nameOf(this.session, one.payer)) })));
  }

  override view(): unknown {
    return html`${this.#insurances.length ? this.#insurances.map((insurance) => this.#card(insurance)) : html`<p class="soft">${t("insurance.none")}</p>`}
      ${this.#unreached.length ? html`<p class="soft">${t("insurance.unreached", { providers: listed(this.#unreached) })}</p>` : nothing}
      ${this.#visits()}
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
      ${isCancelled ? nothing : this.#sharing(card)}
      ${hasEnded ? nothing : html`<details><summary>${t("insurance.lost")}</summary><p>${t("insurance.lost.steps", { payer })}</p></details>`}
      <button type="button" class="link" @click=${() => this.#remove(card.privateCode)}>${t("insurance.remove")}</button></section>`;
  }

  /** The providers that know the patient come first. An ended coverage can still pay for an earlier visit. */
  #sharing(card: Card): TemplateResult {
    const row = (provider: Provider): TemplateResult => {
      const isShared = hasCard(provider, card);
      return html`<li><p>${t(isShared ? "insurance.shared" : "insurance.notShared", { provider: provider.name })}</p>
        ${actionButton({ label: t(isShared ? "insurance.unshare" : "insurance.share"), subject: provider.name, run: async () => {
          await shareCard(provider, card, !isShared);
          await this.reload(".card-sharing");
        } })}</li>`;
    };
    const known = this.#providers.filter((provider) => provider.is_registered || provider.cards.length || provider.visits.length);
    const others = this.#providers.filter((provider) => !known.includes(provider));
    return html`<h3 class="card-sharing">${t("insurance.sharing")}</h3>${known.length ? html`<ul class="rows">${known.map(row)}</ul>` : nothing}
      ${others.length ? html`<details><summary>${t("insurance.others")}</summary><ul class="rows">${others.map(row)}</ul></details>` : nothing}`;
  }

  #visits(): unknown {
    const rows = this.#providers.flatMap((provider) => provider.visits.map((visit) => this.#visit(provider, visit)));
    return rows.length ? html`<h2 class="unbilled-visits">${t("insurance.visits")}</h2><ul class="rows">${rows}</ul>` : nothing;
  }

  #visit(provider: Provider, visit: UnbilledVisit): TemplateResult {
    const subject = `${visit.service}, ${formatDate(visit.day)}`;
    const choice = (payment: Payment): unknown => actionButton({ label: t(`insurance.choose.${payment}`), subject, run: async () => {
      await choosePayment(provider, visit, payment);
      await this.reload(".unbilled-visits");
    } });
    const isSelfPaid = visit.payment === "self";
    const isUndecided = visit.is_sensitive && !visit.is_agreed && !isSelfPaid;
    return html`<li><p><strong>${subject}</strong> ${money(visit.price, visit.currency)}</p>
      <p>${t(`insurance.visit.${isUndecided ? "sensitive" : visit.payment}`, { provider: provider.name })}</p>
      <div class="buttons">${isSelfPaid ? nothing : choice("self")}${isSelfPaid || isUndecided ? choice("insurer") : nothing}</div></li>`;
  }

  async #remove(privateCode: string): Promise<void> {
    const [title, shows] = [t("insurance.remove"), html`<p>${t("insurance.remove.effect")}</p>`];
    if (await sign({ title, shows, button: t("insurance.remove.confirm"), danger: true, act: () => removeCard(this.storage, privateCode) })) await this.reload();
  }
}
customElements.define("cs-insurance", CardsPage);
