// A pack of a medicine: whether it is genuine, and recalled. Its code is scanned by the camera, where the browser can, or typed.

import { html, nothing } from "lit";
import { verifyPack } from "consilium-web/client/packs.js";
import { Refused } from "consilium-web/client/refused.js";
import { camera } from "consilium-web/portal/parts/camera.js";
import { day, t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { name, sentence } from "consilium-web/portal/parts/sentence.js";

const GOOD = new Set(["fine", "sold"]);

class PacksPage extends Page {
  static properties = { code: { state: true }, found: { state: true }, problem: { state: true }, isAsking: { state: true } };

  constructor() {
    super();
    this.code = "";
    /** What is so with the pack that was asked about. @type {any} */
    this.found = null;
    /** @type {any} */
    this.problem = null;
    this.isAsking = false;
  }

  view() {
    return html`
      <form @submit=${(event) => this.#typed(event)}>
        <label>${t("packs.code")}<input name="code" autocomplete="off" autocapitalize="off" spellcheck="false" required .value=${this.code}></label>
        <p class="soft">${t("packs.where")}</p>
        <div class="buttons"><button ?disabled=${this.isAsking}>${t("packs.ask")}</button>
          ${camera(t("packs.camera"), (text) => this.#scanned(text), ["data_matrix", "qr_code"])}</div>
      </form>
      ${this.isAsking ? html`<p class="busy" role="status">${t("shell.loading")}</p>` : nothing}
      <cs-refusal .error=${this.problem}></cs-refusal>
      <div role="status">${this.found ? this.#answer(this.found) : nothing}</div>`;
  }

  #answer({ verdict, gtin, serial, maker, who, dayMs, untilMs, sinceMs }) {
    const values = { who: who ? name(this.session, who) : "", date: day(sinceMs ?? dayMs ?? 0) };
    return html`
      <h2>${t(GOOD.has(verdict) ? "packs.good" : "packs.bad")}</h2>
      <p>${sentence(`packs.${verdict}`, values)}</p>
      <dl>
        <dt>${t("packs.pack")}</dt><dd class="code">${gtin} ${serial}</dd>
        ${maker ? html`<dt>${t("packs.maker")}</dt><dd>${name(this.session, maker)}</dd>` : nothing}
        ${untilMs ? html`<dt>${t("packs.until")}</dt><dd>${day(untilMs - 1)}</dd>` : nothing}
      </dl>`;
  }

  /** @param {SubmitEvent} event */
  #typed(event) {
    event.preventDefault();
    return this.#ask(String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("code")));
  }

  /** @param {string} text */
  #scanned(text) {
    if (text) return this.#ask(text);
    this.problem = new Refused("supply.bad_code", t("packs.blurred"));
  }

  /** @param {string} code */
  async #ask(code) {
    [this.code, this.found, this.problem, this.isAsking] = [code, null, null, true];
    try {
      this.found = await verifyPack(this.session, code);
    } catch (error) {
      this.problem = error;
    }
    this.isAsking = false;
  }
}
customElements.define("cs-packs", PacksPage);
