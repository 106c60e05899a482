// Somebody shows a certificate: what it proves, by whom and as of when, and what nobody knows from it. It is checked here, against the
// network's genesis; then the ledger is asked whether it still stands. Without a node the genesis file is opened too, and nobody is asked.

import { html, nothing } from "lit";
import { Refused, isAway } from "consilium-web/client/refused.js";
import { moment, t } from "consilium-web/portal/parts/language.js";
import { genesisText } from "consilium-web/portal/parts/node.js";
import { Page } from "consilium-web/portal/parts/page.js";
import "consilium-web/portal/parts/refusal.js";
import { readGenesis } from "consilium-web/receipt.js";
import { asOfNow, check } from "./certificate.js";
import "./reader.js";
import { claim, listed } from "./words.js";

class Vaccinated extends Page {
  static properties = { ...Page.properties, found: { state: true }, isCurrent: { state: true }, genesis: { state: true },
    problem: { state: true } };

  constructor() {
    super();
    /** What the last one proves. @type {import("./certificate.js").Checked | null} */
    this.found = null;
    /** Whether the ledger said that it stands. */
    this.isCurrent = false;
    /** The network's, by which certificates are checked. @type {any} */
    this.genesis = null;
    /** @type {any} */
    this.problem = null;
  }

  async load() {
    this.genesis = this.session ? await readGenesis(await genesisText()) : null;
  }

  /** @param {File} file */
  async #bring(file) {
    this.problem = null;
    try {
      this.genesis = await readGenesis(await file.text());
    } catch (error) {
      this.problem = new Refused("genesis.malformed", error.message);
    }
  }

  /** @param {import("./certificate.js").Certificate} certificate */
  async #check(certificate) {
    this.found = null;
    const found = await check(certificate, this.genesis);
    if (!this.session) return void ([this.found, this.isCurrent] = [found, false]);
    try {
      [this.found, this.isCurrent] = [await asOfNow(this.session, found), true];
    } catch (error) {
      if (!isAway(error) && error.code !== "rpc.behind") throw error;
      [this.found, this.isCurrent] = [found, false];
    }
  }

  view() {
    if (!this.genesis) {
      return html`<p>${t("vaccinated.genesis.why")}</p>
        <label>${t("vaccinated.genesis")}<input type="file" accept=".json" @change=${({ target }) => target.files[0] && this.#bring(target.files[0])}></label>
        <cs-refusal .error=${this.problem}></cs-refusal>`;
    }
    return html`<div role="status">${this.found ? this.#said(this.found) : nothing}</div>
      <cs-certificate-reader .take=${(certificate) => this.#check(certificate)}></cs-certificate-reader>`;
  }

  /** @param {import("./certificate.js").Checked} found */
  #said({ texts, called, certifiedMs, stoodMs }) {
    return html`<section class="vaccinated"><h2>${claim(texts)}</h2>
      <p>${t("vaccinations.by", { who: called, when: moment(certifiedMs) })}</p>
      <p>${t(this.isCurrent ? "vaccinations.stands" : "vaccinations.stood", { when: moment(stoodMs) })}</p>
      <p><strong>${texts.name ? t("vaccinations.person", { name: texts.name }) : t("vaccinations.person.none")}</strong></p>
      ${listed(texts)}</section>`;
  }
}
customElements.define("cs-vaccinated", Vaccinated);
