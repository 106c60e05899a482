// Shows a patient what their data has earned, and which offers could include it.

import { html, nothing } from "lit";
import { formatMoney } from "consilium-web/portal/parts/columns.ts";
import { day, listed, t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { qr } from "consilium-web/portal/parts/qr.js";
import { summaryList } from "consilium-web/portal/parts/summary.ts";
import { tag } from "consilium-web/portal/parts/tag.ts";
import { loadProviders, type Money, type PatientOffer, type Provider, type Voucher } from "./payouts.ts";

const written = ({ units, digits, code }: Money): string => formatMoney(units / 10 ** digits, code);

function total(amounts: Money[]): string {
  const byCurrency = [...Map.groupBy(amounts, ({ code, digits }) => `${code} ${digits}`).values()];
  return listed(byCurrency.map((some) => written({ ...some[0], units: some.reduce((sum, { units }) => sum + units, 0) })));
}

function voucherView({ code, amount, left, paidMs, untilMs }: Voucher, institution: string): unknown {
  return html`<li><h3>${t("payouts.voucher", { amount: written(amount), institution })}</h3>
    <p>${t("payouts.paid", { date: day(paidMs) })} ${left.units
      ? t("payouts.left", { amount: written(left), date: day(untilMs - 1) }) : tag(t(untilMs <= Date.now() ? "payouts.expired" : "payouts.spent"))}</p>
    ${left.units ? html`<details><summary>${t("payouts.show")}</summary><p>${t("payouts.spend")}</p>
      <p class="code">${code}</p>${qr(`consilium:voucher/${code}`, t("payouts.qr"))}</details>` : nothing}</li>`;
}

function offerView({ title, about, fields, share, peopleMin, isOptOut }: PatientOffer, { name, hasConsent }: Provider): unknown {
  const pays = share && t("payouts.share", { share: written(share), count: peopleMin, each: written({ ...share, units: Math.floor(share.units / peopleMin) }) });
  return html`<li><h3>${title || t("payouts.untitled")}</h3>${about ? html`<p>${about}</p>` : nothing}
    ${summaryList([
      [t("payouts.provider"), name],
      [t("payouts.fields"), listed(fields)],
      [t("payouts.pays"), pays ?? t("payouts.unpaid")],
      [t("payouts.consent"), t(hasConsent ? "payouts.consented" : isOptOut ? "payouts.optOut" : "payouts.notConsented")],
    ])}</li>`;
}

class PayoutsPage extends Page {
  #providers: Provider[] = [];

  override async load(): Promise<void> {
    this.#providers = await loadProviders(this.session);
  }

  override view(): unknown {
    const providers = this.#providers;
    const amounts = providers.flatMap(({ vouchers }) => vouchers.map(({ amount }) => amount));
    const offers = providers.flatMap((provider) => provider.offers.map((offer) => offerView(offer, provider)));
    const pending = providers.reduce((sum, one) => sum + one.pending, 0);
    const unreached = providers.filter(({ isUnreached }) => isUnreached).map(({ name }) => name);
    return html`<p class="told">${t("payouts.voluntary")}</p>
      ${unreached.length ? html`<p class="told" role="status">${t("payouts.unreached", { names: listed(unreached) })}</p>` : nothing}
      <h2>${t("payouts.earned")}</h2>
      <p>${amounts.length ? t("payouts.total", { amount: total(amounts) }) : t("payouts.nothing")} ${pending ? t("payouts.pending", { count: pending }) : nothing}</p>
      ${amounts.length ? html`<ul class="rows payouts">${providers.map(({ vouchers, name }) => vouchers.map((one) => voucherView(one, name)))}</ul>` : nothing}
      <h2>${t("payouts.offers")}</h2>
      ${offers.length ? html`<p>${t("payouts.pooled")}</p><ul class="rows payouts">${offers}</ul>` : html`<p>${t("payouts.noOffers")}</p>`}
      <div class="buttons"><a class="button second" href="#/sharing">${t("payouts.change")}</a></div>`;
  }
}
customElements.define("cs-payouts", PayoutsPage);
