// What happened to the records lately, newest first, and what of it is new since the last visit. It is the node's word: the
// access log proves who read.

import { html, nothing } from "lit";
import { generalOf } from "../../client/consents.js";
import { follow, pastEvents } from "../../client/events.js";
import { t } from "../parts/language.js";
import { long } from "../parts/long.js";
import { when } from "../parts/marks.js";
import { Page } from "../parts/page.js";
import { name, sentence } from "../parts/sentence.js";
import { sign } from "../parts/sign.js";
import { KINDS, noticesOf, place } from "./notices-words.js";

const BRIEF_NOTICES_MAX = 2;
const kept = (patient) => `consilium.seen.${patient}`;

class Notices extends Page {
  static properties = { isBrief: { attribute: false }, notices: { state: true } };

  /** @type {AbortController | null} */
  #following = null;

  constructor() {
    super();
    /** Whether it shows only what is new, without the records that were added. That does not mark anything as seen. */
    this.isBrief = false;
    /** @type {import("./notices-words.js").Notice[]} */
    this.notices = [];
    this.seen = "";
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    this.#following?.abort();
  }

  async load() {
    const { session, patient } = this;
    const choice = { kinds: KINDS, subject: patient };
    const events = [];
    for await (const one of pastEvents(session.rpc, choice)) events.push(one);
    const general = events.some(({ kind }) => kind === "access.decided") ? await this.#general() : "";
    try {
      this.seen = localStorage.getItem(kept(patient)) ?? "";
    } catch {
      this.seen = ""; // a browser that keeps nothing: all is news
    }
    this.#show(events, general);
    this.#follow(events, general, choice).catch(() => {}); // The next visit shows what was missed.
  }

  // An erased patient has no compartments.
  #general = () => generalOf(this.session, this.patient).catch((error) => (error.code === "records.unknown_compartment" ? "" : Promise.reject(error)));

  async #follow(events, general, choice) {
    this.#following?.abort();
    if (!this.isConnected) return;
    const { signal } = (this.#following = new AbortController());
    for await (const one of follow(this.session.rpc, { ...choice, after: events.at(-1)?.cursor, signal })) {
      events.push(one);
      this.#show(events, (general ||= await this.#general()));
    }
  }

  #show(events, general) {
    this.notices = noticesOf(events, this.patient, this.session.identity, general);
    try {
      if (this.notices.length && !this.isBrief) localStorage.setItem(kept(this.patient), this.notices[0].cursor);
    } catch {
      // The browser keeps nothing.
    }
  }

  view() {
    const fresh = this.notices.filter((one) => place(one.cursor) > place(this.seen));
    if (this.isBrief) return this.#brief(fresh.filter(({ key }) => !["written", "supplied", "hidden"].includes(key) && !key.startsWith("answered")));
    const earlier = this.notices.slice(fresh.length);
    return html`
      <h2>${t("notices.new")}</h2>
      ${fresh.length ? this.#list(fresh) : html`<p class="soft">${t("notices.none")}</p>`}
      ${earlier.length ? html`<h2>${t("notices.earlier")}</h2>${this.#list(earlier)}` : nothing}`;
  }

  #brief(notices) {
    if (!notices.length) return nothing;
    const rank = ({ isUrgent, key }) => (isUrgent ? 0 : key.startsWith("asked") ? 1 : 2);
    const shown = notices.toSorted((one, other) => rank(one) - rank(other)).slice(0, BRIEF_NOTICES_MAX);
    return html`<ul class="rows">${shown.map((one) => this.#notice(one))}</ul>
      <p><a href="#/notices">${t("notices.all", { count: notices.length })}</a></p>`;
  }

  async #unhide(delivery) {
    const title = t("notices.hidden.undo");
    const done = await sign({ title, button: title, shows: html`<p>${t("notices.hidden.undo.means")}</p>`,
      act: () => this.session.act("writing.confirm", delivery) });
    if (done) location.hash = "#/records";
  }

  #list(notices) {
    return long(notices, (some) => html`<ul class="rows">${some.map((one) => this.#notice(one))}</ul>`);
  }

  #notice({ key, who, values, timeMs, link, isUrgent, hidden }) {
    const said = values.untilMs ? { date: when(values.untilMs) } : values;
    return html`<li class=${isUrgent ? "emergency" : nothing}>
      <p>${sentence(`notices.${key}`, { ...said, who: who ? name(this.session, who) : "" })}</p>
      <small class="soft">${when(timeMs)}${link ? html` · <a href=${link.href}>${t(`notices.link.${link.text}`)}</a>` : nothing}
        ${hidden ? html` · <button class="link" @click=${() => this.#unhide(hidden)}>${t("notices.hidden.undo")}</button>` : nothing}</small></li>`;
  }
}
customElements.define("cs-notices", Notices);
