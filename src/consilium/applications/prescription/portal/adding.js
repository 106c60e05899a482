// The code of a slip, typed or in a picture.

import { html } from "lit";
import { Refused } from "consilium-web/client/refused.js";
import { camera } from "consilium-web/portal/parts/camera.js";
import { t } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import "consilium-web/portal/parts/refusal.js";

class Adding extends Part {
  static properties = { add: { attribute: false }, problem: { state: true }, isBusy: { state: true } };

  constructor() {
    super();
    /** @type {(text: string) => Promise<void>} */
    this.add = async () => {};
    /** @type {any} */
    this.problem = null;
    this.isBusy = false;
  }

  render() {
    return html`<form @submit=${(event) => this.#typed(event)}>
      <h2>${t("medicines.add")}</h2>
      <label>${t("medicines.code")}<input name="code" class="slip" required autocomplete="off" autocapitalize="characters" spellcheck="false"></label>
      <p class="hint">${t("medicines.where")}</p>
      <cs-refusal .error=${this.problem}></cs-refusal>
      <div class="buttons"><button ?disabled=${this.isBusy}>${t("medicines.add")}</button>
        ${camera(t("medicines.camera"), (text) => this.#scanned(text))}</div>
    </form>`;
  }

  /** @param {SubmitEvent} event */
  #typed(event) {
    event.preventDefault();
    return this.#try(String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("code")));
  }

  /** @param {string} text */
  #scanned(text) {
    if (text) return this.#try(text);
    this.problem = new Refused("prescription.bad_code", t("medicines.blurred"));
  }

  /** @param {string} text */
  async #try(text) {
    [this.problem, this.isBusy] = [null, true];
    try {
      await this.add(text);
    } catch (error) {
      this.problem = error;
    }
    this.isBusy = false;
  }
}
customElements.define("cs-slip-adding", Adding);
