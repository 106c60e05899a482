// The page's heading and its element, which is made anew for another page, path or patient.

import { html, nothing } from "lit";
import { subMenu } from "./menu.ts";
import { about, has } from "./parts/language.js";
import { Part } from "./parts/part.js";
import "./parts/refusal.js";
import "./parts/whose.js";

class Place extends Part {
  static properties = {
    pages: { attribute: false }, page: { attribute: false }, path: { attribute: false }, session: { attribute: false }, home: { attribute: false },
    shift: { attribute: false }, patient: { attribute: false }, refusal: { state: true },
  };

  #shown = null;
  /** By address and patient, what was shown there last: where the node is away, it stays readable. @type {Map<string, any>} */
  #seen = new Map();

  constructor() {
    super();
    /** All that the reader may go to. @type {import("./areas.js").Listed[]} */
    this.pages = [];
    /** @type {import("./areas.js").Listed} */
    this.page = null;
    /** @type {string[]} */
    this.path = [];
    /** @type {any} */
    this.session = null;
    /** Of a patient. @type {any} */
    this.home = null;
    /** Of somebody at work. @type {import("./shift/shift.js").Shift | null} */
    this.shift = null;
    this.patient = "";
    /** Why the page did not come: the node is away, or has a new build, or it is broken. @type {any} */
    this.refusal = null;
  }

  render() {
    const { name, isOwn } = this.page;
    const isOthers = this.home && !isOwn && this.patient !== this.session.identity;
    return html`${subMenu(this.pages, this.page)}
      <header class="title"><h1 tabindex="-1">${about(!isOthers, `${name}.title`)}</h1>${has(`${name}.lead`) ? html`<p class="lead">${about(!isOthers, `${name}.lead`)}</p>` : nothing}</header>
      ${this.home && !isOwn ? html`<cs-whose .session=${this.session} .home=${this.home} .patient=${this.patient}></cs-whose>` : nothing}
      <cs-refusal .error=${this.refusal}></cs-refusal>
      <div class="page"></div>`;
  }

  async updated(changed) {
    if (!["page", "path", "session", "patient"].some((one) => changed.has(one))) return;
    const { page, path, session, home, shift } = this;
    const patient = page.isOwn ? session.identity : this.patient;
    this.#shown = page;
    /** @type {HTMLElement} */
    const place = this.querySelector(".page");
    delete place.dataset.shown;
    this.refusal = null;
    try {
      await page.load();
    } catch (error) {
      if (this.#shown !== page) return;
      place.replaceChildren();
      this.refusal = error;
      return;
    }
    if (this.#shown !== page) return; // somebody was quicker
    const address = [patient, page.name, ...path].join("/");
    const last = this.#seen.get(address)?.last ?? null;
    const element = Object.assign(document.createElement(page.element), { path, session, home, shift, patient, last });
    this.#seen.set(address, element);
    place.replaceChildren(element);
    for (const [name, one] of this.#seen) if (!one.last && one !== element) this.#seen.delete(name); // with all that it read
    place.dataset.shown = page.name;
    for (const one of this.pages) one.load().catch(() => {}); // while the node is there
  }
}
customElements.define("cs-place", Place);
