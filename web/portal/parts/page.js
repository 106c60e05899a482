// A page: it loads what it shows, and says so while it does, or why it could not.
//
//   class Example extends Page {
//     async load() { this.status = await this.session.rpc.call("node.status"); }
//     view() { return html`<p>${this.status.network}</p>`; }
//   }
//   customElements.define("cs-example", Example);

import { html, nothing } from "lit";
import { isAway } from "../../client/refused.js";
import "./refusal.js";
import { t } from "./language.js";
import { Part } from "./part.js";

export class Page extends Part {
  /** @type {import("lit").PropertyDeclarations} */
  static properties = {
    session: { attribute: false },
    home: { attribute: false },
    shift: { attribute: false },
    patient: { attribute: false },
    path: { attribute: false },
    loading: { state: true },
    refusal: { state: true },
  };

  constructor() {
    super();
    /** The open wallet with its network: what the client's functions take. Of nobody, on a page for everybody. @type {import("../../client/session.js").Session} */
    this.session = null;
    /** A patient's: the wallet's home in this browser. @type {import("../home.js").Home} */
    this.home = null;
    /** Of somebody at work: who they are, and what they may read and write. @type {import("../shift/shift.js").Shift} */
    this.shift = null;
    /** Whose records the page is about: the person who logged in, or whom they speak for. @type {string} */
    this.patient = "";
    /** What follows the page's name in the address: `#/records/ab12` gives ["ab12"]. @type {string[]} */
    this.path = [];
    this.loading = true;
    /** @type {any} */
    this.refusal = null;
    /** This page as it last loaded: itself, or the one that stood here before. @type {Page | null} */
    this.last = null;
  }

  /** Whether it is about the person who logged in. */
  get isOwn() {
    return this.patient === this.session.identity;
  }

  /** What applications store on this device for the selected person. It is undefined without a wallet. */
  get storage() {
    return this.home?.thingsOf(this.patient);
  }

  connectedCallback() {
    super.connectedCallback();
    this.reload();
  }

  /** Fetch what the page shows. Whatever it throws is shown in place of the page. */
  async load() {}

  /** What the page shows once `load` is done. @returns {unknown} */
  view() {
    return "";
  }

  /** Load again, such as after a change or from "Try again". `changed` is a selector for what then gets the focus. */
  async reload(changed = "") {
    const isRepeated = this.hasUpdated;
    [this.loading, this.refusal] = [true, null];
    try {
      await this.load();
      this.last = this;
    } catch (error) {
      this.refusal = error;
    }
    this.loading = false;
    if (isRepeated) await this.#restoreFocus(changed);
  }

  // Loading replaces the control that had the focus. If the reader has moved on meanwhile, the focus stays there.
  async #restoreFocus(selector) {
    await this.updateComplete;
    const isUnclaimed = document.activeElement === document.body || (selector && document.activeElement?.matches("h1"));
    if (!this.isConnected || !isUnclaimed) return;
    /** @type {HTMLElement | null} */
    const target = (selector && this.querySelector(selector)) || document.querySelector("main h1");
    if (!target) return;
    const details = target.closest("details");
    if (details) details.open = true;
    if (target.tabIndex < 0) target.tabIndex = -1;
    target.focus();
  }

  render() {
    if (this.refusal) {
      return html`<cs-refusal .error=${this.refusal} .retry=${() => this.reload()}></cs-refusal>
        ${isAway(this.refusal) && this.last ? this.last.view() : nothing}`;
    }
    return this.loading ? html`<p class="busy" role="status">${t("shell.loading")}</p>` : this.view();
  }
}
