// What the link of a booking opens (`#/visit/VISIT-…`), without a login. A patient can keep it beside the others.

import { html, nothing } from "lit";
import { loadSodium } from "consilium-web/client/sodium.js";
import { t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { add, kept } from "./keeping.js";
import { readSlip } from "./keys.js";
import "./one.js";

class VisitPage extends Page {
  async load() {
    await loadSodium();
    this.slip = readSlip(this.path[0] ?? "");
    this.found = await this.session.state("visit", this.slip.visit);
  }

  view() {
    const isNew = this.home && this.found && !kept(this.storage).some(({ code }) => code === this.slip.code);
    return html`<cs-visit .session=${this.session} .slip=${this.slip}></cs-visit>
      ${isNew ? html`<p class="after"><button class="link" @click=${() => this.#keep()}>${t("visit.keep")}</button></p>` : nothing}`;
  }

  async #keep() {
    await add(this.storage, this.slip, this.found);
    location.hash = "#/visits";
  }
}
customElements.define("cs-visit-page", VisitPage);
