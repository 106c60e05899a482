// Sharing by a link: with whom the patient does so, who has opened theirs and when. `#/links/<guest>` is one link to be handed on:
// a code, an address and a passcode.

import { html, nothing } from "lit";
import { accessLog } from "../../client/access-log.js";
import { chartOf } from "../../client/chart.js";
import { relationTo } from "../../client/family.ts";
import { dismiss, invite } from "../../client/guests.js";
import { invited, isApp } from "../parts/guests.js";
import { t } from "../parts/language.js";
import { verified, when } from "../parts/marks.js";
import { nodeAddress } from "../parts/node.js";
import { Page } from "../parts/page.js";
import { personName } from "../parts/people.ts";
import { qr } from "../parts/qr.js";
import { name, sentence } from "../parts/sentence.js";
import { sign } from "../parts/sign.js";
import { accesses, visits } from "./access-lines.js";
import { countsOf, wanted } from "./links-form.js";
import { classesBy } from "./sharing-facts.js";
import { untilText, whatText } from "./sharing-words.js";

/** @typedef {import("../../client/guests.js").Invitation} Invitation */

class LinksPage extends Page {
  static properties = { copied: { state: true } };

  constructor() {
    super();
    /** Whether the link was copied. */
    this.copied = false;
    /** Newest first. @type {Invitation[]} */
    this.links = [];
    /** Newest first, as the access log proves them. @type {import("./access-lines.js").Access[]} */
    this.accesses = [];
    this.provedMs = 0;
  }

  async load() {
    const { session, patient, isOwn } = this;
    const [links, all, { timeMs }, relation] = await Promise.all([invited(session), classesBy(session, patient), session.stateAt("identity", patient),
      isOwn ? null : relationTo(session, patient)]);
    this.links = links.filter((one) => one.patient === patient && !isApp(one)).toReversed();
    // A guardian shares only the general records, and only within their term.
    const classes = Object.fromEntries(Object.entries(all).filter(([, category]) => isOwn || category === "general"));
    this.facts = { classes, isOwn, nowMs: timeMs, termMs: relation?.untilMs ?? Infinity, name: isOwn ? session.wallet.label : personName(session, patient), counts: new Map() };
    if (this.path[0]) return;
    const [log, chart] = await Promise.all([accessLog(session, patient), chartOf(session, patient)]);
    this.facts.counts = countsOf(chart);
    [this.provedMs, this.accesses] = [log.timeMs, accesses(log.lines)];
  }

  view() {
    return this.path[0] ? this.#one(this.links.find((one) => one.guest === this.path[0])) : this.#all();
  }

  #all() {
    const { open = [], over = [] } = Object.groupBy(this.links, (one) => (one.standing === "active" ? "open" : "over"));
    return html`
      <div class="buttons first"><button @click=${() => this.#make()}>${t("links.make")}</button></div>
      <h2>${t("links.open")}</h2>
      ${open.length ? html`${verified(this.provedMs)}<ul class="rows">${open.map((one) => html`<li class="act"><div><p>${this.#may(one)}</p>${this.#visits(one)}</div>
        <div class="acts">
          ${one.token ? html`<a class="button quiet" href="#/links/${one.guest}">${t("links.show")}</a>` : nothing}
          <button class="quiet" @click=${() => this.#end(one)}>${t("links.end")}</button></div></li>`)}</ul>` : html`<p class="soft">${t("links.none")}</p>`}
      ${over.length ? html`<details><summary>${t("links.over", { count: over.length })}</summary><ul class="rows">${over.map((one) => html`<li data-guest=${one.guest}>
        <p>${sentence(`links.over.${one.standing}`, { who: name(this.session, one.guest), date: new Date(one.until) })}</p>${this.#visits(one)}</li>`)}</ul>
      </details>` : nothing}`;
  }

  /** @param {Invitation} one */
  #may = ({ guest, compartments, until }) =>
    sentence("links.may", { who: name(this.session, guest), what: whatText(this.facts, compartments), until: untilText(until) });

  // Two links for the same name differ in when they were made.
  #visits({ guest, madeMs }) {
    const times = visits(this.accesses, guest);
    return html`<small class="soft">${t("links.made")} ${when(madeMs)}. ${times.length ? html`${t("links.visits", { count: times.length })} ${when(times[0])}` : t("links.unopened")}</small>`;
  }

  /** @param {Invitation | undefined} one */
  #one(one) {
    const back = html`<a class="button second" href="#/links">${t("links.back")}</a>`;
    if (!one?.token || one.standing !== "active") return html`<p>${t("links.gone")}</p><div class="buttons">${back}</div>`;
    const address = `${nodeAddress()}/#/open/${one.token}`;
    const isHere = /^(localhost|127\.0\.0\.1|\[::1\])$/.test(new URL(address).hostname);
    const [first, second] = [one.passcode.slice(0, 3), one.passcode.slice(3)];
    return html`<p>${this.#may(one)}</p>
      <section class="handing">
        <div><h2>${t("links.first")}</h2><p>${t("links.first.how")}</p>
          <p class="code">${address}</p>
          ${isHere ? html`<p class="soft">${t("links.here")}</p>` : nothing}
          <div class="buttons">
            <button @click=${() => this.#copy(address)}>${t(this.copied ? "links.copied" : "links.copy")}</button>
            ${navigator.share ? html`<button class="second" @click=${() => navigator.share({ url: address }).catch(() => {})}>${t("links.send")}</button>` : nothing}
          </div></div>
        ${qr(address, t("links.qr"))}
      </section>
      <h2>${t("links.second")}</h2>
      <p>${t("links.second.how")}</p>
      <p class="passcode"><span aria-hidden="true">${first} ${second}</span><span class="hidden">${[...one.passcode].join(" ")}</span></p>
      <div class="buttons">${back}<button class="quiet" @click=${() => this.#end(one)}>${t("links.end")}</button></div>`;
  }

  async #copy(address) {
    try {
      await navigator.clipboard.writeText(address);
      this.copied = true;
    } catch {
      getSelection().selectAllChildren(this.querySelector(".code")); // a browser that copies for nobody but the reader
    }
  }

  async #make() {
    let made;
    const done = await sign({ title: t("links.make"), button: t("links.sign"), shows: html`<cs-links-form .facts=${this.facts}></cs-links-form>`,
      act: async (given) => (made = await invite(this.session, { ...wanted(given, this.facts), patient: this.patient })) });
    if (done) location.hash = `#/links/${made.guest}`;
  }

  /** @param {Invitation} one */
  async #end(one) {
    const done = await sign({ title: t("links.end"), button: t("links.end"), danger: true,
      shows: html`<p>${this.#may(one)}</p><p>${t("links.end.means")}</p>`, act: () => dismiss(this.session, one.guest, one.patient) });
    if (!done) return;
    if (this.path[0]) location.hash = "#/links";
    else this.reload(`[data-guest="${one.guest}"]`);
  }
}
customElements.define("cs-links", LinksPage);
