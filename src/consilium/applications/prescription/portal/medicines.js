// The portal's medication list, and the form that adds a prescription to it. `#/medicines/<address>` is one, with the code that a pharmacy is
// shown; `#/medicines/<code>` keeps one that a practice gave as a link.

import { html } from "lit";
import { require } from "consilium-web/client/refused.js";
import "consilium-web/portal/chart/patient-pages.ts";
import { about } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import "./adding.js";
import { show } from "./finding.js";
import { addressOf, keep } from "./keeping.js";
import { loadMedicines, unreachedNotices } from "./medications.ts";
import "./medicine.js";
import { readSlip } from "./slip.js";

const CODE_CHARS_MIN = 28;

/** @typedef {import("./medications.ts").Medicine} Medicine */

class Medicines extends Page {
  constructor() {
    super();
    /** @type {Medicine[]} */
    this.all = [];
    /** @type {string[]} */
    this.unreached = [];
  }

  async load() {
    const [first = ""] = this.path;
    if (first.length >= CODE_CHARS_MIN) return this.add(first);
    if (!first) return;
    ({ medicines: this.all, unreached: this.unreached } = await loadMedicines(this.session, this.storage, first));
  }

  /** Keep the slip of a code, and show it. @param {string} text */
  async add(text) {
    const slip = readSlip(text);
    require(!slip.isView, "prescription.look_only");
    const found = await show(this.session, slip);
    await keep(this.storage, { code: slip.code, seen: found.number, medicine: found.text?.prescription.medicine ?? "" });
    location.replace(`#/medicines/${addressOf(slip.code)}`);
  }

  view() {
    const [one] = this.all;
    if (this.path[0] && one) {
      return html`<cs-medicine .session=${this.session} .home=${this.storage} .wallet=${this.home} .medicine=${one}
        @changed=${() => this.reload()}></cs-medicine>${unreachedNotices(this.session, this.unreached)}`;
    }
    return html`<cs-medications .session=${this.session} .home=${this.home} .patient=${this.patient}></cs-medications>
      <cs-slip-adding .add=${(text) => this.add(text)}></cs-slip-adding><p class="soft">${about(this.isOwn, "medicines.kept")}</p>`;
  }
}
customElements.define("cs-medicines", Medicines);
