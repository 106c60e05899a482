// One prescription: the code that a pharmacy is shown, what the doctor says, what was given, and what the patient can do with it.

import { html, nothing } from "lit";
import { t } from "consilium-web/portal/parts/language.js";
import { when } from "consilium-web/portal/parts/marks.js";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { Part } from "consilium-web/portal/parts/part.js";
import { qr } from "consilium-web/portal/parts/qr.js";
import { name, sentence } from "consilium-web/portal/parts/sentence.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import { save } from "consilium-web/portal/pages/records-saving.js";
import { allow, cancel, pharmacies } from "./acting.js";
import { saidOf } from "./finding.js";
import { forget } from "./keeping.js";
import { readSlip } from "./slip.js";
import { amount, became, dosageText, isOpen, left } from "./words.js";

const DAY_MS = 86_400_000;

class Medicine extends Part {
  static properties = { session: { attribute: false }, home: { attribute: false }, medicine: { attribute: false }, sent: { state: true } };

  constructor() {
    super();
    /** @type {import("consilium-web/client/session.js").Session} */
    this.session = null;
    /** @type {import("consilium-web/portal/home.js").PersonStorage} */
    this.home = null;
    /** @type {import("./medicines.js").Medicine} */
    this.medicine = null;
    /** To whom a file was made, until it is seen. */
    this.sent = "";
  }

  render() {
    const { medicine, found, isSilent, refusal } = this.medicine;
    const canFetch = found && isOpen(found) && !found.state.pharmacy && !found.state.stopped;
    return html`<h2 class="medicine">${medicine || t("medicines.one")}</h2>
      ${found ? html`<p>${left(found)}<br>${became(this.session, found)}</p>` : refusal ? html`<cs-refusal .error=${refusal}></cs-refusal>`
        : html`<p>${t(isSilent ? "medicines.away" : "medicines.gone")}</p>`}
      ${canFetch || isSilent ? this.#code() : nothing}
      ${this.sent ? html`<p class="told" role="status">${sentence("medicines.allow.done", { who: name(this.session, this.sent) })}</p>` : nothing}
      ${found?.text ? this.#about(found) : nothing}
      <div class="buttons">
        ${canFetch ? html`<button @click=${() => this.#allow()}>${t("medicines.allow")}</button>` : nothing}
        <a class="button second" href="#/medicines">${t("medicines.back")}</a>
        ${canFetch ? html`<button class="quiet" @click=${() => this.#cancel()}>${t("medicines.cancel")}</button>` : nothing}
        <button class="quiet" @click=${() => this.#forget()}>${t("medicines.forget")}</button>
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
    const who = name(this.session, this.medicine.found.state.clinic);
    const done = await sign({ title: t("medicines.cancel"), button: t("medicines.cancel"), danger: true,
      shows: html`<p>${t("medicines.cancel.means")}</p><p class="soft">${sentence("medicines.cancel.shows", { who })}</p>`,
      act: () => cancel(this.session, readSlip(this.medicine.code), this.medicine.seen) });
    if (done) this.#changed();
  }

  async #forget() {
    const done = await sign({ title: t("medicines.forget"), button: t("medicines.forget"), shows: html`<p>${t("medicines.forget.means")}</p>`,
      act: () => forget(this.home, this.medicine.code) });
    if (done) location.hash = "#/medicines";
  }
}
customElements.define("cs-medicine", Medicine);
