// One prescription: the code that a pharmacy is shown, what the doctor says, what was given, and what the patient can do with it.

import { html, nothing } from "lit";
import { t } from "consilium-web/portal/parts/language.js";
import { when } from "consilium-web/portal/parts/marks.js";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { Part } from "consilium-web/portal/parts/part.js";
import { qr } from "consilium-web/portal/parts/qr.js";
import "consilium-web/portal/parts/refusal.js";
import { name, sentence } from "consilium-web/portal/parts/sentence.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import { save } from "consilium-web/portal/pages/records-saving.js";
import { allow, pharmacies } from "./acting.js";
import { cancelPrescription } from "./cancelling.ts";
import { saidOf } from "./finding.js";
import { channelTo } from "./inbox.ts";
import { forget } from "./keeping.js";
import { sendToPharmacy } from "./ordering.ts";
import { readSlip } from "./slip.js";
import { amount, became, dosageText, isOpen, left } from "./words.js";

const DAY_MS = 86_400_000;

class Medicine extends Part {
  static properties = { session: { attribute: false }, home: { attribute: false }, wallet: { attribute: false }, medicine: { attribute: false },
    sent: { state: true }, problem: { state: true }, isBusy: { state: true } };

  constructor() {
    super();
    /** @type {import("consilium-web/client/session.js").Session} */
    this.session = null;
    /** @type {import("consilium-web/portal/home.js").PersonStorage} */
    this.home = null;
    /** The open wallet, which reads the allergies in the chart. @type {import("consilium-web/portal/home.js").Home} */
    this.wallet = null;
    /** @type {any} */
    this.problem = null;
    this.isBusy = false;
    /** @type {import("./medicines.js").Medicine} */
    this.medicine = null;
    /** To whom a file was made, until it is seen. */
    this.sent = "";
  }

  render() {
    const { medicine, found, isSilent, refusal, issuer, order } = this.medicine;
    const isOrdered = found && isOpen(found) && ["sent", "accepted", "ready"].includes(order?.state);
    const canFetch = found && isOpen(found) && !found.state.pharmacy && !found.state.stopped;
    return html`<h2 class="medicine">${medicine || t("medicines.one")}</h2>
      ${found ? html`<p>${left(found)}<br>${became(this.session, found, order)}</p>` : refusal ? html`<cs-refusal .error=${refusal}></cs-refusal>`
        : html`<p>${t(isSilent ? "medicines.away" : "medicines.gone")}</p>`}
      ${canFetch || isOrdered || isSilent ? this.#code() : nothing}
      ${this.sent ? html`<p class="told" role="status">${sentence("medicines.allow.done", { who: name(this.session, this.sent) })}</p>` : nothing}
      ${found?.text ? this.#about(found) : nothing}
      <cs-refusal .error=${this.problem}></cs-refusal>
      <div class="buttons">
        ${canFetch && !isOrdered ? html`<button ?disabled=${this.isBusy} @click=${() => this.#send()}>${t("medicines.send")}</button>` : nothing}
        ${isOrdered ? html`<button class="second" @click=${this.#changed}>${t("medicines.refresh")}</button>
          <button class="quiet" @click=${() => this.#withdraw()}>${t("medicines.withdraw")}</button>` : nothing}
        ${canFetch && !isOrdered && !issuer ? html`<button class="quiet" @click=${() => this.#allow()}>${t("medicines.allow")}</button>` : nothing}
        <a class="button second" href="#/medicines">${t("medicines.back")}</a>
        ${canFetch ? html`<button class="quiet" @click=${() => this.#cancel()}>${t("medicines.cancel")}</button>` : nothing}
        ${!issuer || this.home.person === this.session.identity
          ? html`<button class="quiet" @click=${() => this.#forget()}>${t("medicines.forget")}</button>` : nothing}
      </div>`;
  }

  #code() {
    const slip = readSlip(this.medicine.code);
    return html`<section class="handing"><div><h3>${t("medicines.show")}</h3><p class="slip">${slip.code}</p><p class="soft">${t("medicines.show.how")}</p></div>
      ${qr(slip.link, t("medicines.qr"))}</section>`;
  }

  /** @param {import("./finding.js").Found} found */
  #about({ text, entries }) {
    const { dosage = [], who } = saidOf(text);
    const how = dosageText(dosage);
    return html`<dl>
        ${how ? html`<dt>${t("medicines.how")}</dt><dd>${how}</dd>` : nothing}
        <dt>${t("medicines.by")}</dt><dd>${who ? html`${who}, ${name(this.session, text.clinic)}` : name(this.session, text.doctor)}, ${when(text.signedMs, { time: false })}</dd></dl>
      ${entries.length ? html`<h3>${t("medicines.given")}</h3><ul class="rows">${entries.toReversed().map((one) => html`<li>
        ${sentence(`medicines.${one.act}`, { who: name(this.session, one.pharmacy), amount: amount(Number(one.amount), text.limits.unit) })}
        <small class="soft">${when(one.timeMs)}</small></li>`)}</ul>` : nothing}`;
  }

  #changed = () => this.dispatchEvent(new CustomEvent("changed"));

  async #send() {
    const { code, found } = this.medicine;
    [this.problem, this.isBusy] = [null, true];
    try {
      if (await sendToPharmacy({ session: this.session, home: this.wallet, patient: this.home.person }, code, found)) this.#changed();
    } catch (error) {
      this.problem = error;
    }
    this.isBusy = false;
  }

  async #withdraw() {
    const { id, pharmacy } = this.medicine.order;
    const isDone = await sign({ title: t("medicines.withdraw"), button: t("medicines.withdraw"), shows: html`<p>${t("medicines.withdraw.means")}</p>`,
      act: () => channelTo(this.session, pharmacy, this.home.person).call("withdraw", id) });
    if (isDone) this.#changed();
  }

  async #allow() {
    const all = await pharmacies(this.session);
    const named = await Promise.all(all.map(async (id) => ({ id, name: calledText(await nameOf(this.session, id)) })));
    const shows = html`<label>${t("medicines.allow.who")}<select name="pharmacy" required>
        ${named.map((one) => html`<option value=${one.id}>${one.name}</option>`)}</select></label>
      <p>${t(named.length ? "medicines.allow.means" : "medicines.allow.none")}</p>`;
    await sign({ title: t("medicines.allow"), button: t("medicines.allow.make"), shows, act: async (given) => {
      const pharmacy = String(given.get("pharmacy"));
      const file = await allow(this.session, readSlip(this.medicine.code), this.medicine.seen, pharmacy, this.medicine.found.timeMs + DAY_MS);
      save(file, "application/json", `prescription-${pharmacy.slice(0, 8)}`);
      this.sent = pharmacy;
    } });
  }

  async #cancel() {
    const { code, found, issuer } = this.medicine;
    if (await cancelPrescription(this.session, this.home.person, code, found, Boolean(issuer))) this.#changed();
  }

  async #forget() {
    const done = await sign({ title: t("medicines.forget"), button: t("medicines.forget"), shows: html`<p>${t("medicines.forget.means")}</p>`,
      act: async () => {
        const { code, issuer } = this.medicine;
        if (issuer) await channelTo(this.session, issuer, this.home.person).call("remove", code);
        await forget(this.home, code);
      } });
    if (done) location.hash = "#/medicines";
  }
}
customElements.define("cs-medicine", Medicine);
