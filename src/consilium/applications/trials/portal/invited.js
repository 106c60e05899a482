// Trials for which the patient's institution asks whether they would take part. Who does nothing has said no.

import { html, nothing } from "lit";
import { day, t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { name, sentence } from "consilium-web/portal/parts/sentence.js";
import "consilium-web/portal/parts/refusal.js";
import { REACH_CHARS_MAX, answer, invitationsOf } from "./inviting.js";

class InvitedPage extends Page {
  static properties = { ...Page.properties, problem: { state: true }, isBusy: { state: true } };

  constructor() {
    super();
    /** @type {import("./inviting.js").Invited[]} */
    this.invited = [];
    /** @type {any} */
    this.problem = null;
    this.isBusy = false;
  }

  async load() {
    this.invited = await invitationsOf(this.session);
  }

  view() {
    return html`${this.invited.length ? this.invited.map((one) => this.#one(one)) : html`<p>${t("invited.none")}</p>`}
      <cs-refusal .error=${this.problem}></cs-refusal>`;
  }

  /** @param {import("./inviting.js").Invited} one */
  #one(one) {
    const { owner, until_ms: untilMs } = one.about;
    return html`<section>
      <h2>${one.title}</h2>
      ${one.text ? html`<p>${one.text}</p>` : nothing}
      <p class="soft">${sentence("invited.by", { who: name(this.session, owner), date: day(untilMs - 1) })}</p>
      ${one.said?.sealed ? this.#yes(one) : one.site ? this.#asking(one) : html`<p>${t("invited.early")}</p>`}
    </section>`;
  }

  #yes(one) {
    return html`<p role="status">${sentence("invited.yes", { who: name(this.session, one.said.site) })}</p>
      <div class="buttons"><button class="second" ?disabled=${this.isBusy} @click=${() => this.#say(one, null)}>${t("invited.back")}</button></div>`;
  }

  #asking(one) {
    return html`<form @submit=${(event) => this.#typed(event, one)}>
      <label>${t("invited.reach")}<input name="reach" required maxlength=${REACH_CHARS_MAX} autocomplete="off"></label>
      <p class="soft">${sentence("invited.told", { who: name(this.session, one.site) })}</p>
      <div class="buttons"><button ?disabled=${this.isBusy}>${t(this.isBusy ? "shell.working" : "invited.say")}</button></div></form>`;
  }

  /** @param {SubmitEvent} event @param {import("./inviting.js").Invited} one */
  #typed(event, one) {
    event.preventDefault();
    const reach = String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("reach")).trim();
    if (reach) return this.#say(one, reach);
  }

  /** @param {import("./inviting.js").Invited} one @param {string | null} reach */
  async #say(one, reach) {
    [this.problem, this.isBusy] = [null, true];
    try {
      await answer(this.session, one, reach);
      await this.reload();
    } catch (error) {
      this.problem = error;
    }
    this.isBusy = false;
  }
}
customElements.define("cs-invited", InvitedPage);
