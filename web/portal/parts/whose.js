// Whose records a page is about, where somebody speaks for others too: a child, a parent. Draws nothing for everybody else.
// The shell shows it above every page but those that are one's own (pages/index.js).

import { html, nothing } from "lit";
import { t } from "./language.js";
import { nameOf } from "./names.js";
import { Part } from "./part.js";
import { speaksFor } from "./speaks-for.js";

const KEPT = "consilium.called";

/** What somebody calls the people for whom they speak: the network has no names of patients. @returns {Record<string, string>} */
function called() {
  try {
    return JSON.parse(localStorage.getItem(KEPT) ?? "{}");
  } catch {
    return {};
  }
}

/** The key under which the wallet's home keeps, encrypted, the names that the charts of those people give. */
const CHART_NAMES = "chart-names";
/** @type {WeakMap<object, Record<string, string>>} */
const chartNames = new WeakMap();
const learnt = new EventTarget();

/**
 * Remembers the name in a chart, so that the list of people can show it before that chart is opened again.
 * @param {import("../../client/session.js").Session} session @param {import("../home.js").Home} home @param {string} id @param {string} name
 */
export function learnName(session, home, id, name) {
  if (!name || chartNames.get(session)?.[id] === name) return;
  chartNames.set(session, { ...chartNames.get(session), [id]: name });
  home.keepThings(CHART_NAMES, (before) => ({ ...before, [id]: name })).catch(() => {}); // The next visit learns it again.
  learnt.dispatchEvent(new Event("name"));
}

/** What the reader calls somebody for whom they speak. @param {import("../../client/session.js").Session} session @param {string} id */
export const calledHere = async (session, id) =>
  called()[id] || chartNames.get(session)?.[id] || t("whose.nameless", { id: (await nameOf(session, id)).short });

class Whose extends Part {
  static properties = { session: { attribute: false }, patient: { attribute: false }, others: { state: true } };

  constructor() {
    super();
    /** @type {any} */
    this.session = null;
    /** @type {import("../home.js").Home} */
    this.home = null;
    this.patient = "";
    /** @type {{id: string, name: string}[]} */
    this.others = [];
  }

  connectedCallback() {
    super.connectedCallback();
    chartNames.set(this.session, { ...this.home.things(CHART_NAMES), ...chartNames.get(this.session) });
    learnt.addEventListener("name", this.#refresh);
    this.#refresh();
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    learnt.removeEventListener("name", this.#refresh);
  }

  #refresh = () => this.#find().catch(() => {}); // whoever speaks for nobody misses nothing, and the page says what is wrong

  async #find() {
    const all = await speaksFor(this.session);
    this.others = await Promise.all(all.map(async (id) => ({ id, name: await calledHere(this.session, id) })));
  }

  render() {
    if (!this.others.length) return nothing;
    const isOther = this.patient !== this.session.identity;
    const isCalled = Boolean(called()[this.patient] || chartNames.get(this.session)?.[this.patient]);
    const naming = html`<label>${t("whose.called")}<input maxlength="60" autocomplete="off" .value=${called()[this.patient] ?? ""}
      @change=${(event) => this.#call(event.target.value.trim())}></label>`;
    return html`<div class="whose"><label>${t("whose.label")}
      <select @change=${(event) => this.dispatchEvent(new CustomEvent("patient", { detail: event.target.value, bubbles: true }))}>
        <option value=${this.session.identity} ?selected=${!isOther}>${t("whose.own")}</option>
        ${this.others.map(({ id, name }) => html`<option value=${id} ?selected=${id === this.patient}>${name}</option>`)}
      </select></label>
      ${isOther && !isCalled ? naming : nothing}
      ${isOther && isCalled ? html`<details><summary>${t("whose.rename")}</summary>${naming}</details>` : nothing}</div>`;
  }

  #call(name) {
    try {
      localStorage.setItem(KEPT, JSON.stringify({ ...called(), [this.patient]: name }));
    } catch {
      return; // a browser that keeps nothing
    }
    this.#find();
  }
}
customElements.define("cs-whose", Whose);
