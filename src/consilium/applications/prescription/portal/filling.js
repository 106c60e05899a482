// One prescription at the counter: whose it is, what can be given, and what was just done.

import { html, nothing } from "lit";
import { isAway } from "consilium-web/client/refused.js";
import { day, t } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import "consilium-web/portal/parts/refusal.js";
import { name, sentence } from "consilium-web/portal/parts/sentence.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import "./packs.ts";
import { patientFacts, pharmacyAlerts } from "./patient-facts.ts";
import { amount, dosageText } from "./words.js";

const RETURN_REASONS = ["out-of-stock", "ask-prescriber", "not-collected"];

class Filling extends Part {
  static properties = { session: { attribute: false }, shown: { attribute: false }, act: { attribute: false }, done: { state: true },
    problem: { state: true }, isBusy: { state: true } };

  constructor() {
    super();
    /** @type {import("consilium-web/client/session.js").Session} */
    this.session = null;
    /** @type {import("./fill.js").Shown} */
    this.shown = null;
    /** @type {(name: string, asked: any) => Promise<import("./fill.js").Shown>} */
    this.act = null;
    /** What was just done, in a sentence. */
    this.done = "";
    /** Whoever gives something is done with this patient: a second press gives no more. */
    this.hasGiven = false;
    /** @type {any} */
    this.problem = null;
    this.isBusy = false;
  }

  /** An amount of this prescription. @param {string | number} value */
  #amount = (value) => amount(Number(value), this.shown.seen.unit ?? "");

  render() {
    const { seen, dosage, is_held: isHeld, is_last: isLast, is_whole: isWhole, is_ready: isReady } = this.shown;
    const how = dosageText(dosage);
    const isOpen = seen.state === "issued" ? isWhole : seen.state === "claimed" && isHeld;
    const ready = isOpen && this.shown.suspension !== "at-issue" ? Number(seen.ready ?? 0) : 0;
    const last = new Date(seen.until_ms - 1);
    return html`
      ${this.done ? html`<p class="told" role="status">${this.done}</p>` : nothing}
      <cs-refusal .error=${this.problem}></cs-refusal>
      <h2 class="medicine">${seen.medicine}</h2>
      ${seen.product ? html`<p>${seen.product}</p>` : nothing}
      ${pharmacyAlerts(this.shown)}
      <p class="whom">${seen.patient ? t("fill.for", { patient: seen.patient }) : t("fill.unnamed")}</p>
      ${patientFacts(this.session, this.shown, this.hasGiven)}
      <p>${how || t("fill.undirected")}</p>
      ${(seen.notes ?? []).map((note) => html`<p>${t("fill.note", { note })}</p>`)}
      ${seen.substitutes ? html`<p>${t("fill.substitutes", { products: seen.substitutes.join("; ") })}</p>` : nothing}
      <p>${this.hasGiven && ready ? nothing : html`${this.#state(ready)}<br>`}
        <span class="soft">${t(seen.left === seen.total ? "fill.whole" : "fill.left", { left: this.#amount(seen.left ?? 0), total: this.#amount(seen.total ?? 0), date: last })}</span></p>
      ${ready && !this.hasGiven ? this.#giving(ready) : nothing}
      <div class="buttons">
        <button class=${this.done ? "" : "second"} @click=${() => this.dispatchEvent(new CustomEvent("next"))}>${t("fill.next")}</button>
        ${isLast ? html`<button class="quiet" @click=${() => this.#back()}>${t("fill.back")}</button>` : nothing}
        ${ready && !this.hasGiven && !isReady ? html`<button class="second" ?disabled=${this.isBusy}
          @click=${() => this.#do("ready", { slip: this.shown.slip }, (after) => t(after.is_ready ? "fill.prepared.done" : "fill.prepared.untold"))}>${t("fill.prepared")}</button>` : nothing}
        ${isHeld ? html`<button class="quiet" ?disabled=${this.isBusy} @click=${() => this.#return()}>${t("fill.release")}</button>` : nothing}
      </div>`;
  }

  #state(ready) {
    const { seen, is_held: isHeld } = this.shown;
    if (!["issued", "claimed"].includes(seen.state)) return t(`fill.${seen.state}`);
    if (seen.state === "claimed" && !isHeld) return sentence("fill.elsewhere", { who: name(this.session, seen.pharmacy) });
    if (ready) return t("fill.ready", { amount: this.#amount(ready) });
    return seen.again_day ? `${t("fill.none")} ${t("fill.again", { date: day(new Date(seen.again_day)) })}` : t("fill.none");
  }

  #giving(ready) {
    const { slip, number } = this.shown;
    const packs = () => /** @type {any} */ (this.querySelector("cs-pack-list")).allCodes();
    const isFiled = () => /** @type {HTMLInputElement | null} */ (this.querySelector("input[name=chart]"))?.checked ?? false;
    const isConfirmed = () => /** @type {HTMLInputElement | null} */ (this.querySelector("input[name=confirmed]"))?.checked ?? false;
    const give = (some) => this.#do("fill", { slip, number, amount: some, packs: packs(), chart: isFiled(), issuer_confirmed: isConfirmed() }, (after) =>
      [t("fill.gave", { amount: this.#amount(some || ready) }), after.seen.state === "issued" ? t("fill.rest") : ""].join(" "));
    const typed = (event) => {
      event.preventDefault();
      return give(String(new FormData(event.target).get("amount")));
    };
    return html`<cs-pack-list .session=${this.session} .act=${this.act}></cs-pack-list>
      ${this.shown.account ? html`<label class="check"><input name="chart" type="checkbox" checked> ${t("fill.chart")}</label>` : nothing}
      ${this.shown.suspension ? html`<label class="check"><input name="confirmed" type="checkbox"> ${t("fill.suspension.confirmed")}</label>` : nothing}
      <div class="buttons"><button class="give" ?disabled=${this.isBusy} @click=${() => give("")}>${t("fill.all", { amount: this.#amount(ready) })}</button></div>
      <details><summary>${t("fill.part")}</summary><form class="part" @submit=${typed}>
        <label>${t("fill.amount", { unit: this.#amount(0).replace(/^\S+\s*/, "") })}<input name="amount" type="number" min="0" max=${ready} step="any" required></label>
        <button class="second" ?disabled=${this.isBusy}>${t("fill.give")}</button></form></details>`;
  }

  async #return() {
    const shows = html`<label>${t("fill.release.why")}<select name="reason"><option value="">${t("fill.release.other")}</option>
      ${RETURN_REASONS.map((reason) => html`<option value=${reason}>${t(`medicines.reason.${reason}`)}</option>`)}</select></label>`;
    await sign({ title: t("fill.release"), button: t("fill.release"), shows, act: async (form) => {
      this.shown = await this.act("release", { slip: this.shown.slip, reason: form.get("reason") });
      [this.done, this.problem, this.hasGiven] = [t("fill.released"), null, false];
    } });
  }

  async #back() {
    const { slip, number } = this.shown;
    await sign({ title: t("fill.back.title"), button: t("fill.back"), shows: html`<p>${t("fill.back.means")}</p>`, act: async () => {
      this.shown = await this.act("reverse", { slip, number });
      [this.done, this.problem, this.hasGiven] = [t("fill.taken"), null, false];
    } });
  }

  /** @param {string} name @param {any} asked @param {(after: import("./fill.js").Shown) => string} said */
  async #do(name, asked, said) {
    [this.problem, this.isBusy] = [null, true];
    try {
      this.shown = await this.act(name, asked);
      [this.done, this.hasGiven] = [said(this.shown), name === "fill"];
    } catch (error) {
      this.problem = error;
      const { slip } = this.shown;
      this.shown = await this.act("look", { slip }).catch(() => this.shown); // as it stands
      // It may be the answer alone that got lost: nobody is to give the same twice.
      const isUncertain = isAway(error) || error.code === "prescription.given_meanwhile";
      const mayBeGiven = name === "fill" && isUncertain && this.shown.is_last && this.shown.number !== asked.number;
      if (mayBeGiven) [this.done, this.problem, this.hasGiven] = [t("fill.perhaps"), null, true];
    }
    this.isBusy = false;
  }
}
customElements.define("cs-filling", Filling);
