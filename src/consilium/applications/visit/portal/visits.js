// A patient's visits: the next one on top, and one of them by itself (`#/visits/ab12cd34`).

import { html, nothing } from "lit";
import { t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { name } from "consilium-web/portal/parts/sentence.js";
import { forget, kept, sendLetters } from "./keeping.js";
import { addressOf, readSlip } from "./keys.js";
import "./one.js";
import { DAY_MS, dayAndTime } from "./times.js";

class Visits extends Page {
  async load() {
    sendLetters(this.session, this.storage).catch(() => {}); // the next time
  }

  view() {
    const all = kept(this.storage);
    const one = this.path[0] && all.find(({ code }) => addressOf(readSlip(code)) === this.path[0]);
    if (one) {
      return html`<cs-visit .session=${this.session} .slip=${readSlip(one.code)}></cs-visit>
        <p class="after"><a href="#/visits">${t("visits.back")}</a>
          ${one.fromMs < Date.now() - DAY_MS ? html`<button class="link" @click=${() => this.#forget(one.code)}>${t("visits.forget")}</button>` : nothing}</p>`;
    }
    const isPast = ({ fromMs }) => fromMs < Date.now() - DAY_MS;
    const past = all.filter(isPast).reverse();
    return html`<div class="buttons first"><a class="button" href="#/booking">${t("visits.book")}</a></div>
      ${all.length ? html`${this.#rows(all.filter((one) => !isPast(one)))}` : html`<p class="after">${t("visits.none")}</p>`}
      ${past.length ? html`<details><summary>${t("visits.earlier", { count: past.length })}</summary>${this.#rows(past)}</details>` : nothing}`;
  }

  /** @param {import("./keeping.js").Kept[]} some */
  #rows(some) {
    return some.length ? html`<ul class="rows visits">${some.map((one) => html`<li><p><a href="#/visits/${addressOf(readSlip(one.code))}">${dayAndTime(one.fromMs)}</a></p>
      <p>${name(this.session, one.clinic)}</p></li>`)}</ul>` : nothing;
  }

  async #forget(code) {
    await forget(this.storage, code);
    location.hash = "#/visits";
  }
}
customElements.define("cs-visits", Visits);
