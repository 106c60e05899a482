// Who saw the records: every line of the access log, once this device has checked that none is missing or changed. A node that
// lies is refused by the client (client/access-log.js), and then nothing of its list is shown.

import { html, nothing } from "lit";
import { accessLog } from "../../client/access-log.js";
import { ownReadings } from "../../client/own-readings.js";
import { invited, isApp } from "../parts/guests.js";
import { about, day, t } from "../parts/language.js";
import { long } from "../parts/long.js";
import { verified, when } from "../parts/marks.js";
import { nameOf } from "../parts/names.js";
import { Page } from "../parts/page.js";
import { purposeText } from "../parts/purposes.js";
import { name, sentence } from "../parts/sentence.js";
import { disclosuresView, loadDisclosures } from "./access-disclosures.ts";
import { accesses, ownAccesses } from "./access-lines.js";
import { classesBy } from "./sharing-facts.js";
import { whatText } from "./sharing-words.js";

class AccessPage extends Page {
  static properties = { withMine: { state: true } };

  constructor() {
    super();
    this.withMine = false;
    /** Emergencies by their ids, with their reviews. @type {Map<string, any>} */
    this.glasses = new Map();
    /** Who read through a link. @type {Set<string>} */
    this.guests = new Set();
    /** The guests whom the user invited. @type {Set<string>} */
    this.ownGuests = new Set();
    /** The guests that are apps. @type {Set<string>} */
    this.apps = new Set();
  }

  async load() {
    const { session, patient } = this;
    const isOwn = patient === session.identity;
    const [log, classes, own, disclosed] = await Promise.all([accessLog(session, patient), classesBy(session, patient),
      isOwn ? ownReadings(session) : [], isOwn ? loadDisclosures(session) : null]);
    this.disclosed = disclosed;
    this.log = log;
    this.facts = { classes, isOwn };
    this.lines = accesses(log.lines);
    this.own = own.filter((one) => one.institution);
    const readers = [...new Set(this.lines.map((one) => one.who).filter(Boolean))];
    const named = await Promise.all(readers.map((one) => nameOf(session, one, 0)));
    this.guests = new Set(readers.filter((_, i) => named[i].isGuest));
    const invitations = this.guests.size ? await invited(session) : [];
    this.ownGuests = new Set(invitations.map((one) => one.guest));
    this.apps = new Set(invitations.filter(isApp).map((one) => one.guest));
    const glasses = [...new Set(this.lines.filter((one) => one.basis === "break-glass").map((one) => one.ground))];
    this.glasses = new Map(await Promise.all(glasses.map(async (id) => /** @type {[string, any]} */ ([id, await session.state("glass", id)]))));
  }

  view() {
    const hidden = this.lines.filter((one) => one.kind === "hidden").length;
    const mine = this.lines.filter((one) => one.who === this.session.identity);
    const lines = this.lines.filter((one) => one.kind !== "hidden" && (this.withMine || one.who !== this.session.identity));
    return html`
      ${this.own.map((one) => this.#ofOwn(one))}
      ${this.disclosed ? disclosuresView(this.session, this.disclosed) : nothing}
      ${verified(this.log.timeMs)}
      ${hidden ? html`<p class="soft">${t("access.hidden", { count: hidden })}</p>` : nothing}
      ${mine.length ? html`<label class="check"><input type="checkbox" .checked=${this.withMine} @change=${() => (this.withMine = !this.withMine)}>
        ${t("access.mine", { count: mine.length })}</label>` : nothing}
      ${lines.length ? long(lines, (some, before) => this.#days(some, before)) : html`<p class="soft">${t("access.none")}</p>`}`;
  }

  #days(lines, before) {
    const days = Map.groupBy(lines, (one) => day(one.timeMs));
    const known = before && day(before.timeMs);
    return [...days].map(([date, all]) => html`${date === known ? nothing : html`<h2>${date}</h2>`}
      <ul class="rows">${all.map((one) => this.#line(one))}</ul>`);
  }

  // Readings that the ledger does not decide: their institution tells of them, signed by who read.
  #ofOwn(one) {
    const lines = ownAccesses(one).reverse();
    const who = name(this.session, one.institution);
    if (one.refusal) return html`<p>${sentence("access.own.unknown", { who })}</p><cs-refusal .error=${one.refusal}></cs-refusal>`;
    if (!lines.length) return nothing;
    return html`<details><summary>${t("access.own", { count: lines.length })}</summary>
      <p class="soft">${sentence("access.own.why", { who })}</p>
      ${long(lines, (some) => html`<ul class="rows">${some.map((each) => this.#line(each))}</ul>`)}</details>`;
  }

  #line(one) {
    const { session } = this;
    const isEmergency = one.basis === "break-glass";
    const why = this.guests.has(one.who) ? t(this.apps.has(one.who) ? "access.app" : "access.link") : one.purpose ? purposeText(one.purpose) : "";
    const said = { who: name(session, one.who), why, records: t("access.records", { count: one.records }) };
    return html`<li class=${isEmergency ? "emergency" : nothing}>
      ${isEmergency ? html`<strong>${t("access.emergency")}</strong>` : nothing}
      <p>${sentence(one.kind === "own" ? "access.own.line" : `access.${one.kind}`, said)}</p>
      ${isEmergency ? this.#emergency(one) : nothing}
      <small class="soft">${when(one.timeMs)}${this.#details(one).map((each) => html` · ${each}`)}</small>
    </li>`;
  }

  // What was asked for, why it was allowed, and what can be done about whoever asked.
  #details({ who, kind, basis, compartments, automated }) {
    const isOther = who !== this.session.identity;
    const isAllowed = ["looked", "read", "unread"].includes(kind) && basis !== "break-glass" && who !== this.patient;
    return [
      compartments.length ? whatText(this.facts, compartments) : "",
      isAllowed ? about(this.isOwn, `access.because.${basis}`) : "",
      automated ? t("access.automated") : "",
      isOther && !["looked", "own"].includes(kind) ? html`<a href=${this.apps.has(who) ? "#/apps" : this.ownGuests.has(who) ? "#/links" : this.guests.has(who) ? "#/sharing" : `#/sharing/block/${who}`}>${t("access.block")}</a>` : "",
    ].filter(Boolean);
  }

  #emergency({ ground, second }) {
    const glass = this.glasses.get(ground);
    if (!glass) return nothing;
    const { reason, outcome, reviewer, review_due_ms: due } = glass;
    const other = glass.second ?? second;
    const review = outcome ? sentence(`access.review.${outcome}`, { who: name(this.session, reviewer) })
      : t(this.log.timeMs < due ? "access.review.open" : "access.review.late", { date: new Date(Number(due)) });
    return html`<p>${t(`access.reason.${reason}`)} ${other ? sentence("access.second", { who: name(this.session, other) }) : nothing} ${review}</p>`;
  }
}
customElements.define("cs-access", AccessPage);
