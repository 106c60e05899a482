// The second person's page, at `#/sign/CODE`: who, whose chart, why; then their signature. The first person may sign on their own
// phone in the same way.

import { html, nothing } from "lit";
import { countersigned, declared } from "../../client/emergency.js";
import { Fhir } from "../../client/fhir.js";
import { Refused } from "../../client/refused.js";
import { Staffroom } from "../../client/staffroom.js";
import { moment, t } from "../parts/language.js";
import { short } from "../parts/names.js";
import "../parts/own-key.js";
import { Page } from "../parts/page.js";
import { endpoint } from "../shift/login.js";
import "../parts/refusal.js";
import { handIn } from "./waiting.js";
import "./words.js";

class Sign extends Page {
  static properties = { signed: { state: true }, isFirst: { state: true } };

  constructor() {
    super();
    this.signed = false;
    /** Whether it is the first person who signs here, and waits for the second. */
    this.isFirst = false;
    /** Why nothing waits under what was typed. @type {any} */
    this.mistyped = null;
    /** @type {Staffroom} */
    this.room = null;
    /** @type {Awaited<ReturnType<Staffroom["waiting"]>>} */
    this.waiting = null;
  }

  get #code() {
    return codeIn(this.path[0] ?? "");
  }

  async load() {
    const fhir = await endpoint();
    if (!fhir) throw new Refused("portal.no_endpoint", "");
    this.room = new Staffroom(new Fhir(fhir, () => ""));
    if (!this.#code) return;
    try {
      this.waiting = await this.room.waiting(this.#code);
    } catch (error) {
      if (error.code !== "staffroom.unknown_code") throw error;
      this.mistyped = error;
    }
  }

  /** @param {import("../../client/wallet.js").Wallet} wallet */
  async #sign(wallet) {
    this.isFirst = wallet.identity === this.waiting.sender;
    try {
      if (this.isFirst) await handIn(this.session, this.room, this.#code, wallet, () => !this.isConnected);
      else await this.room.sign(this.#code, await countersigned(this.session, this.waiting, wallet));
    } catch (error) {
      this.isFirst = false; // nobody is waited for
      throw error;
    }
    this.signed = true;
  }

  view() {
    if (!this.#code || this.mistyped) return this.#ask();
    if (this.signed) return html`<p class="told" role="status">${t(this.isFirst ? "sign.done.first" : "sign.done")}</p>`;
    const { name, patient: called, institution } = this.waiting;
    const { patient, reason, not_after: until } = declared(this.waiting);
    return html`<dl>
        <dt>${t("sign.who")}</dt><dd>${name ? html`<b>${name}</b>, ` : nothing}<cs-name .session=${this.session} .id=${institution}></cs-name></dd>
        <dt>${t("sign.whose")}</dt><dd>${called ? html`<b>${called}</b><br>` : nothing}<b class="digits">${short(patient)}</b><br><span class="soft">${t("sign.compare")}</span>
          ${this.waiting.other_bodies?.length ? html`<br>${t("sign.others", { count: this.waiting.other_bodies.length })}` : nothing}</dd>
        <dt>${t("sign.why")}</dt><dd>${t(`glass.reason.${reason}`)}</dd>
        <dt>${t("sign.until")}</dt><dd>${moment(Number(until))}</dd>
      </dl>
      <p>${t("sign.means")}</p>
      ${this.isFirst ? html`<p role="status">${t("sign.waits")}</p>` : nothing}
      <cs-own-key .session=${this.session} .button=${t("sign.button")} .mayStay=${!this.shift} .act=${(wallet) => this.#sign(wallet)}></cs-own-key>`;
  }

  #ask() {
    return html`<cs-refusal .error=${this.mistyped}></cs-refusal><form @submit=${(event) => {
      event.preventDefault();
      const hash = `#/sign/${codeIn(String(new FormData(event.target).get("code")))}`;
      if (location.hash === hash) this.reload(); // such as where the network was away
      else location.hash = hash;
    }}>
      <label>${t("sign.code")}<input name="code" class="passcode" autocomplete="off" autocapitalize="characters" spellcheck="false" maxlength="12" required
        .value=${this.mistyped ? this.#code : ""}></label>
      <div class="buttons"><button>${t("sign.show")}</button></div>
    </form>`;
  }
}
customElements.define("cs-sign", Sign);

/** A code as it is kept, however somebody groups or writes its letters. @param {string} typed */
const codeIn = (typed) => typed.replace(/[^0-9a-z]/gi, "").toUpperCase();
