// A doctor prescribes: type it, read what is signed, sign with one's own key, hand out the slip.

import { html, nothing } from "lit";
import { require } from "consilium-web/client/refused.js";
import { Staffroom } from "consilium-web/client/staffroom.js";
import { fromHex, toHex } from "consilium-web/msgpack.js";
import { t } from "consilium-web/portal/parts/language.js";
import "consilium-web/portal/parts/own-key.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { takePrefill } from "consilium-web/portal/parts/prefill.ts";
import { qr } from "consilium-web/portal/parts/qr.js";
import { withAccount } from "./account-link.ts";
import "./alerts.ts";
import { readDraft, signText } from "./document.js";
import { draftList, issueDraft, loadDrafts } from "./drafts.ts";
import { saidOf } from "./finding.js";
import { readSlip } from "./slip.js";
import { amount } from "./words.js";

const DAYS = [7, 28, 90, 180, 365];
const COUNTRIES = ["DE", "GB", "US"];

class Prescribe extends Page {
  static properties = { draft: { state: true }, slip: { state: true }, problem: { state: true }, isBusy: { state: true } };

  constructor() {
    super();
    /** What was typed, as the form has it. @type {Record<string, string>} */
    this.typed = {};
    /** What is to be signed. @type {{slip?: string, task?: string, raw: Uint8Array, says: any} | null} */
    this.draft = null;
    /** The code that the patient gets. */
    this.slip = "";
    /** @type {any} */
    this.problem = null;
    this.isBusy = false;
  }

  #act = (name, asked) => new Staffroom(this.shift.fhir).act("prescription", name, asked);

  #waiting = [];

  /** The refill request that opened this page. Its account identifies the chart even if another patient has the same name. */
  #refill = null;

  async load() {
    const refill = takePrefill(this.shift, "prescribe");
    if (refill) [this.typed, this.#refill] = [refill, refill];
    this.#waiting = await loadDrafts(this.shift);
  }

  view() {
    if (this.slip) return this.#done();
    if (this.draft) return this.#signing(this.draft.says);
    return html`${draftList(this.#waiting, (task, raw) => (this.draft = { task, raw, says: readDraft(raw) }))}${this.#form()}`;
  }

  #form() {
    const here = navigator.language.slice(3, 5).toUpperCase();
    const { patient = "", medicine = "", amount: much = "", directions = "", repeats = "0", days = "0", country = COUNTRIES.includes(here) ? here : "" } = this.typed;
    return html`<form @submit=${(event) => this.#check(event)}>
      <label>${t("prescribe.patient")}<input name="patient" required maxlength="200" autocomplete="off" .value=${patient}></label>
      <label>${t("prescribe.medicine")}<input name="medicine" required maxlength="200" autocomplete="off" .value=${medicine}></label>
      <label>${t("prescribe.amount")}<input name="amount" required maxlength="50" autocomplete="off" pattern="\\s*\\d+([.,]\\d+)?\\s*\\D*"
        title=${t("prescribe.amount.how")} .value=${much}></label>
      <p class="hint">${t("prescribe.amount.how")}</p>
      <label>${t("prescribe.directions")}<input name="directions" maxlength="2000" autocomplete="off" .value=${directions}></label>
      <details><summary>${t("prescribe.more")}</summary>
        <label>${t("prescribe.repeats")}<input name="repeats" type="number" min="0" max="100" required .value=${repeats}></label>
        <label>${t("prescribe.days")}<select name="days"><option value="0">${t("prescribe.days.rules")}</option>
          ${DAYS.map((one) => html`<option value=${one} ?selected=${String(one) === days}>${t("prescribe.days.some", { count: one })}</option>`)}</select></label>
        <label>${t("prescribe.country")}<select name="country"><option value="">${t("prescribe.country.none")}</option>
          ${COUNTRIES.map((one) => html`<option ?selected=${one === country}>${one}</option>`)}</select></label></details>
      <cs-refusal .error=${this.problem}></cs-refusal>
      ${this.typed.reason || this.problem?.code === "prescription.suspected_duplicate"
        ? html`<label>${t("prescribe.reason")}<input name="reason" maxlength="180" autocomplete="off" .value=${this.typed.reason ?? ""}></label>` : nothing}
      <div class="buttons"><button ?disabled=${this.isBusy}>${t("prescribe.check")}</button></div>
    </form>`;
  }

  /** @param {SubmitEvent} event */
  async #check(event) {
    event.preventDefault();
    const given = new FormData(/** @type {HTMLFormElement} */ (event.target));
    this.typed = Object.fromEntries([...given].map(([name, value]) => [name, String(value)]));
    [this.problem, this.isBusy] = [null, true];
    try {
      const asked = { ...this.typed, repeats: Number(this.typed.repeats), days: Number(this.typed.days), doctor: this.shift.name || this.shift.practitioner };
      const { slip, text } = await this.#act("draft", asked);
      this.draft = { slip, raw: fromHex(text), says: readDraft(fromHex(text)) };
    } catch (error) {
      this.problem = error;
    }
    this.isBusy = false;
  }

  // What is shown is read from the very bytes that are signed.
  #signing(says) {
    const { prescription, limits } = says;
    const isRefill = this.#refill && !this.draft.task && this.#refill.patient === this.typed.patient;
    const identifiers = isRefill ? [`Patient|${this.#refill.account}`] : prescription.patient;
    const order = { medicine: prescription.medicine, products: prescription.products, identifiers, patientName: saidOf(says).whom };
    const times = 1 + prescription.repeats;
    return html`<h2 class="medicine">${prescription.medicine}</h2>
      <p class="whom">${t("prescribe.for", { patient: saidOf(says).whom })}</p>
      <p>${t("prescribe.says", { amount: amount(Number(limits.portion), limits.unit), date: new Date(limits.untilMs - 1) })}
        ${times > 1 ? t("prescribe.says.often", { count: times }) : nothing}<br>${saidOf(says).how}</p>
      ${limits.rules.at(-1)?.startsWith("Not a duplicate: ") ? html`<p>${limits.rules.at(-1)}</p>` : nothing}
      <p class="soft">${t("prescribe.unchecked")}</p>
      <cs-cds-cards .shift=${this.shift} .order=${order} .signing=${html`<p class="soft">${t("prescribe.own")}</p>
        <cs-own-key .session=${this.session} .button=${t("prescribe.sign")} .act=${(wallet) => this.#sign(wallet)}></cs-own-key>`}></cs-cds-cards>
      <p><button class="link" @click=${() => (this.draft = null)}>${t("prescribe.back")}</button></p>`;
  }

  /** @param {import("consilium-web/client/wallet.js").Wallet} wallet */
  async #sign(wallet) {
    const { slip, task, says } = this.draft;
    require(wallet.identity === this.shift.practitioner && says.doctor === wallet.identity, "prescription.not_signed", wallet.identity);
    const alerts = /** @type {import("./alerts.ts").Alerts} */ (this.querySelector("cs-cds-cards"));
    const raw = withAccount(this.draft.raw, alerts.account);
    await alerts.recordOverrides();
    if (task) {
      const token = await issueDraft(this.shift, task, signText(raw, this.session.chainId, wallet));
      [this.slip, this.#waiting] = [token, this.#waiting.filter((one) => one.id !== task)];
      return;
    }
    require(says.key === readSlip(slip).key, "prescription.text_differs");
    const text = toHex(signText(raw, this.session.chainId, wallet));
    [this.slip, this.typed] = [(await this.#act("issue", { slip, text })).slip, {}];
  }

  #done() {
    const slip = readSlip(this.slip);
    const { prescription } = this.draft.says;
    return html`<p role="status">${t("prescribe.done")}</p>
      <section class="handing"><div><h2 class="medicine">${prescription.medicine}</h2><p class="whom">${t("prescribe.for", { patient: saidOf(this.draft.says).whom })}</p>
        <p class="slip">${slip.code}</p><p class="soft">${t("prescribe.keep")}</p></div>${qr(slip.link, t("medicines.qr"))}</section>
      <div class="buttons"><button @click=${() => print()}>${t("prescribe.print")}</button>
        <button class="second" @click=${() => this.#next()}>${t("prescribe.next")}</button></div>`;
  }

  #next() {
    [this.slip, this.draft, this.#refill] = ["", null, null];
  }
}
customElements.define("cs-prescribe", Prescribe);
