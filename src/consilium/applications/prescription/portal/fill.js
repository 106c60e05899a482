// The pharmacy's counter: scan a slip, compare the name, give all or a part. What was ordered from afar waits below.

import { html, nothing } from "lit";
import { guard } from "lit/directives/guard.js";
import { Staffroom } from "consilium-web/client/staffroom.js";
import { t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import "./filling.js";
import { bornText } from "./patient-facts.ts";
import { scanned } from "./scanner.js";
import { amount } from "./words.js";

/**
 * As staff.py shows it; what `seen` lacks is empty.
 * @typedef {{slip: string, number: number, seen: any, how: string, dosage: any[], is_whole: boolean, is_held: boolean, is_last: boolean,
 *   prescriber: string, account: string | null, is_ready: boolean, ordered_ms: number | null, allergies: string[] | null, is_death_reported: boolean,
 *   chart: import("./shared-lists.ts").SharedChart | null, stop: import("./stops.ts").Stop | null, is_stop_unchecked: boolean,
 *   suspension: "at-issue" | "time-unknown" | null, alerts: import("consilium-web/portal/parts/cds-cards.ts").Card[]}} Shown
 */

class Fill extends Page {
  static properties = { shown: { state: true }, problem: { state: true }, isBusy: { state: true } };

  #scanned = scanned((slip) => this.#another(slip));

  constructor() {
    super();
    /** @type {Shown | null} */
    this.shown = null;
    /** @type {any} */
    this.problem = null;
    this.isBusy = false;
    /** @type {{slip: string, seen: any, is_ready: boolean}[]} */
    this.held = [];
    /** @type {string | null} */
    this.nextHeld = null;
  }

  // In front of whatever has the focus: a scanner's Enter must not press the button that gives the medicine before.
  connectedCallback() {
    super.connectedCallback();
    addEventListener("keydown", this.#scanned, true);
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    removeEventListener("keydown", this.#scanned, true);
  }

  async load() {
    ({ prescriptions: this.held, next: this.nextHeld } = await this.#act("held", {}));
  }

  async #loadMoreHeld() {
    const earlier = this.held;
    try {
      const page = await this.#act("held", { after: this.nextHeld });
      if (this.held !== earlier) return;  // A reload or a second click has changed the list meanwhile.
      this.held = [...earlier, ...page.prescriptions].sort((first, second) => first.seen.patient.localeCompare(second.seen.patient));
      this.nextHeld = page.next;
    } catch (error) {
      this.problem = error;
    }
    this.requestUpdate();
  }

  #act = (name, asked) => new Staffroom(this.shift.fhir).act("prescription", name, asked);

  view() {
    if (this.shown) {
      return html`<cs-filling .session=${this.session} .shown=${guard([this.shown], () => this.shown)} .act=${this.#act} @next=${() => this.#next()}></cs-filling>`;
    }
    return html`<form @submit=${(event) => this.#typed(event)}>
        <label>${t("fill.slip")}<input name="slip" class="slip" required autocomplete="off" spellcheck="false" ?disabled=${this.isBusy}></label>
        <p class="hint">${t("fill.where")}</p>
        <cs-refusal .error=${this.problem}></cs-refusal>
        <div class="buttons"><button ?disabled=${this.isBusy}>${t("fill.look")}</button></div>
      </form>
      <h2>${t("fill.held")}</h2>
      ${this.nextHeld ? html`<p role="status">${t("fill.held.incomplete")}</p>
        <div class="buttons"><button class="second" @click=${() => this.#loadMoreHeld()}>${t("fill.held.more")}</button></div>` : ""}
      ${this.held.length ? html`<ul class="rows">${this.held.map(({ slip, seen, is_ready: isReady }) => html`<li>
        <button class="link" @click=${() => this.#open("look", { slip })}>${seen.medicine}</button>
        <p>${[seen.patient, seen.born && bornText(seen.born), amount(Number(seen.left), seen.unit ?? ""),
          t(isReady ? "fill.held.ready" : "fill.held.new")].filter(Boolean).join(" · ")}</p></li>`)}</ul>` : this.nextHeld ? "" : html`<p>${t("fill.held.none")}</p>`}
      <div class="buttons"><button class="second" @click=${() => this.reload()}>${t("fill.refresh")}</button></div>
      <h2>${t("fill.order")}</h2>
      <label>${t("fill.order.file")}<input type="file" accept=".json,application/json" @change=${(event) => this.#ordered(event)}></label>
      <p class="hint">${t("fill.order.how")}</p>`;
  }

  // A scanner types the code and presses Enter: the field waits for it.
  updated() {
    if (!this.loading && !this.shown && !this.isBusy && !this.problem && !this.contains(document.activeElement)) {
      /** @type {HTMLElement | null} */ (this.querySelector("input.slip"))?.focus({ preventScroll: true });
    }
  }

  /** @param {SubmitEvent} event */
  #typed(event) {
    event.preventDefault();
    return this.#open("look", { slip: String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("slip")) });
  }

  async #ordered({ target }) {
    const [file] = target.files;
    target.value = ""; // the same file may be chosen again
    if (file) await this.#open("order", { permit: await file.text() });
  }

  async #open(name, asked) {
    [this.problem, this.isBusy] = [null, true];
    try {
      this.shown = await this.#act(name, asked);
    } catch (error) {
      this.problem = error;
    }
    this.isBusy = false;
  }

  /** The next patient's slip, whatever is on the page; while something is being given or asked, it has to be scanned again. */
  #another(slip) {
    const filling = /** @type {any} */ (this.querySelector("cs-filling"));
    if (this.isBusy || filling?.isBusy || document.querySelector("dialog[open]")) return;
    this.shown = null;
    this.#open("look", { slip });
  }

  #next() {
    this.shown = null;
    return this.reload();
  }
}
customElements.define("cs-fill", Fill);
