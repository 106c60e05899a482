// Reads a certificate: its file, a picture of its code, or what a scanner types. Several codes are taken one after the other, until
// none is missing.
//
//   html`<cs-certificate-reader .take=${(certificate) => this.#check(certificate)}></cs-certificate-reader>`

import { html, nothing } from "lit";
import { Refused } from "consilium-web/client/refused.js";
import { loadSodium } from "consilium-web/client/sodium.js";
import { camera } from "consilium-web/portal/parts/camera.js";
import { t } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import "consilium-web/portal/parts/refusal.js";
import { read, readPictures } from "./certificate.js";

class Reader extends Part {
  static properties = { take: { attribute: false }, problem: { state: true }, missing: { state: true }, isBusy: { state: true } };

  constructor() {
    super();
    /** @type {(certificate: import("./certificate.js").Certificate) => unknown} */
    this.take = () => {};
    /** @type {any} */
    this.problem = null;
    /** Which codes are still to be scanned, and how many there are. @type {{missing: number[], count: number} | null} */
    this.missing = null;
    this.isBusy = false;
    this.scanned = "";
  }

  render() {
    return html`
      <label>${t("vaccinations.file")}<input type="file" @change=${({ target }) => {
        const [file] = target.files;
        if (file) this.#try(async () => read(new Uint8Array(await file.arrayBuffer())));
        target.value = "";
      }}></label>
      <form @submit=${(event) => this.#typed(event)}>
        <label>${t("vaccinations.code")}<textarea name="code" rows="3" required autocomplete="off" spellcheck="false"></textarea></label>
        <p class="hint">${t("vaccinations.where")}</p>
        <div class="buttons"><button ?disabled=${this.isBusy}>${t("vaccinations.read")}</button>
          ${camera(t("vaccinations.camera"), (text) => this.#scan(text))}</div>
      </form>
      <p role="status">${this.missing ? t("vaccinations.missing", { places: this.missing.missing.join(", "), count: this.missing.count }) : nothing}</p>
      <cs-refusal .error=${this.problem}></cs-refusal>`;
  }

  /** @param {SubmitEvent} event */
  async #typed(event) {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    await this.#scan(String(new FormData(form).get("code")));
    if (!this.problem) form.reset(); // else it may lack a letter only
  }

  /** @param {string} text */
  #scan(text) {
    if (!text) return void (this.problem = new Refused("vaccination.no_certificate", "no code in the picture"));
    this.scanned += ` ${text}`;
    return this.#try(() => readPictures(this.scanned));
  }

  /** @param {() => Promise<import("./certificate.js").Certificate>} reading */
  async #try(reading) {
    [this.problem, this.missing, this.isBusy] = [null, null, true];
    try {
      await loadSodium();
      const certificate = await reading();
      this.scanned = "";
      await this.take(certificate);
    } catch (error) {
      if (error.missing) this.missing = error;
      else [this.problem, this.scanned] = [error, ""];
    }
    this.isBusy = false;
  }
}
customElements.define("cs-certificate-reader", Reader);
