// *Referrals*: the patient sees each step of her referrals and test orders, and gives the access that they need.

import { html, nothing } from "lit";
import { loadNames, sourceName } from "../chart/source-names.ts";
import { Page } from "../parts/page.js";
import { consentAddress, type Need, type PatientReferral, referralsOf } from "./model.ts";
import { stateTag, stepList, titleOf } from "./steps.ts";
import { t } from "./texts.ts";

class PatientReferralsPage extends Page {
  #referrals: PatientReferral[] = [];
  #silent: string[] = [];

  override async load(): Promise<void> {
    ({ referrals: this.#referrals, silent: this.#silent } = await referralsOf(this.session, this.patient));
    await loadNames(this.session, [...this.#silent, ...this.#referrals.flatMap(({ sender, recipient }) => [sender, recipient])]);
  }

  #request(referral: PatientReferral, need: Need): unknown {
    const values = { institution: sourceName(this.session, need.institution), title: titleOf(referral) };
    return html`<div class="chart-notice"><p>${t(need.institution === referral.recipient ? "referral.need.recipient" : "referral.need.sender", values)}</p>
      <p><a href=${consentAddress(need)}>${t("referral.need.decide", values)}</a></p></div>`;
  }

  #section(referral: PatientReferral): unknown {
    const parties = { sender: sourceName(this.session, referral.sender), recipient: sourceName(this.session, referral.recipient) };
    const hasReply = referral.steps.some(({ name }) => name === "replied");
    return html`<section><h2 dir="auto">${titleOf(referral)} ${stateTag(referral)}</h2>
      <p class="soft">${t("referral.parties", parties)}</p>
      ${referral.needs.map((need) => this.#request(referral, need))}${stepList(referral)}
      ${hasReply || referral.letters.length > 0 ? html`<p><a href="#/records">${t("referral.inRecords")}</a></p>` : nothing}</section>`;
  }

  override view(): unknown {
    return html`${this.#silent.map((member) => html`<p>${t("referral.silent", { institution: sourceName(this.session, member) })}</p>`)}
      ${this.#referrals.length > 0 ? this.#referrals.map((referral) => this.#section(referral)) : html`<p>${t("referral.none")}</p>`}`;
  }
}
customElements.define("cs-my-referrals", PatientReferralsPage);
