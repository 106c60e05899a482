// Who saw the records: every line of the access log, once this device has checked that none is missing or changed. A node that
// lies is refused by the client (client/access-log.js), and then nothing of its list is shown.

import { html, nothing } from "lit";
import { accessLog } from "../../client/access-log.js";
import { ownReadings } from "../../client/own-readings.js";
import { Refused } from "../../client/refused.js";
import { NO_LOG, staffReads } from "../export/members.ts";
import { invited, isApp } from "../parts/guests.js";
import { about, day, has, listed, t } from "../parts/language.js";
import { long } from "../parts/long.js";
import { verified, when } from "../parts/marks.js";
import { nameOf } from "../parts/names.js";
import { Page } from "../parts/page.js";
import { purposeText } from "../parts/purposes.js";
import { name, sentence } from "../parts/sentence.js";
import { disclosuresView, loadDisclosures } from "./access-disclosures.ts";
import { accesses } from "./access-lines.js";
import { automationKey, careTexts, openings, recordCount, refusalKey } from "./access-openings.ts";
import { classesBy } from "./sharing-facts.js";
import { whatText } from "./sharing-words.js";

/** Returns the names of the places where data was read, such as "messages and bills". */
const NOTICE_SOURCES = ["notice", "inbox", "acknowledgement"];
const sourcesText = (sources) => listed(sources.map((source) => (has(`access.source.${source}`) ? t(`access.source.${source}`) : t("access.source.other", { source }))));

class AccessPage extends Page {
  static properties = { withMine: { state: true } };

  constructor() {
    super();
    this.withMine = false;
    /** The institutions whose reads are missing from the list. @type {Set<string>} */
    this.unanswered = new Set();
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
    this.unanswered = new Set(own.filter(({ refusal }) => refusal && refusal.code !== NO_LOG).map(({ institution }) => institution));
    const omit = (_part, institution, error) => {
      if (!(error instanceof Refused)) throw error;
      this.unanswered.add(institution);
    };
    const reads = await staffReads({ session, omit }, patient, isOwn ? undefined : log.consultation);
    this.lines = openings(accesses(log.lines), own.flatMap(({ lines }) => lines), reads);
    const readers = [...new Set(this.lines.map((one) => one.who).filter(Boolean))];
    const named = await Promise.all(readers.map((one) => nameOf(session, one, 0)));
    this.guests = new Set(readers.filter((_, i) => named[i].isGuest));
    const invitations = this.guests.size ? await invited(session) : [];
    this.ownGuests = new Set(invitations.map((one) => one.guest));
    this.apps = new Set(invitations.filter(isApp).map((one) => one.guest));
    const glasses = [...new Set(this.lines.flatMap(({ emergency }) => (emergency ? [emergency.ground] : [])))];
    this.glasses = new Map(await Promise.all(glasses.map(async (id) => /** @type {[string, any]} */ ([id, await session.state("glass", id)]))));
  }

  view() {
    const mine = this.lines.filter((one) => one.who === this.session.identity);
    const lines = this.lines.filter((one) => this.withMine || one.who !== this.session.identity);
    return html`
      ${[...this.unanswered].map((institution) => html`<p>${sentence("access.own.unknown", { who: name(this.session, institution) })}</p>`)}
      ${this.disclosed ? disclosuresView(this.session, this.disclosed) : nothing}
      ${verified(this.log.timeMs)}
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

  #line(opening) {
    const { who, kind, purpose, emergency } = opening;
    const why = this.guests.has(who) ? t(this.apps.has(who) ? "access.app" : "access.link") : purpose ? purposeText(purpose) : "";
    const notices = NOTICE_SOURCES.filter((source) => opening.sources.includes(source));
    const otherSources = opening.sources.filter((source) => !notices.includes(source));
    const values = { who: name(this.session, who), why, records: t("access.records", { count: recordCount(opening) }),
      what: sourcesText(otherSources), times: t("access.times", { count: opening.count }) };
    return html`<li class=${emergency ? "emergency" : nothing}>
      ${emergency ? html`<strong>${t("access.emergency")}</strong>` : nothing}
      ${notices.map((source) => html`<p>${sentence(`access.notice.${source}`, { who: name(this.session, who) })}</p>`)}
      ${kind === "viewed" && !otherSources.length ? nothing : html`<p>${sentence(`access.${kind}`, values)}</p>`}
      ${emergency ? this.#emergency(emergency) : nothing}
      <small class="soft">${when(opening.timeMs)}${this.#details(opening).map((each) => html` · ${each}`)}</small>
    </li>`;
  }

  // The reader's role, what was read and refused, why it was allowed, and what can be done about the reader.
  #details(opening) {
    const { who, kind, roles, bases, reasons, compartments, refusedCompartments, sources, refusedSources, ownRecords, automated } = opening;
    const isOther = who !== this.session.identity;
    const titles = Object.entries(roles).map(([role, title]) => (has(`access.role.${role}`) ? t(`access.role.${role}`) : title));
    const applications = kind === "read" ? sources.filter((source) => !["chart", "name", ...NOTICE_SOURCES].includes(source)) : [];
    const refused = [refusedCompartments.length ? whatText(this.facts, refusedCompartments) : "", sourcesText(refusedSources)].filter(Boolean);
    return [
      titles.length ? t("access.role", { role: listed([...new Set(titles)]) }) : "",
      compartments.length ? whatText(this.facts, compartments) : "",
      ownRecords.length && kind === "read" ? t("access.own", { count: ownRecords.length }) : "",
      applications.length ? t("access.also", { what: sourcesText(applications) }) : "",
      ...bases.filter((basis) => basis !== "break-glass" && who !== this.patient).map((basis) => about(this.isOwn, `access.because.${basis}`)),
      refused.length ? t(refusalKey(opening), { what: listed(refused) }) : "",
      ...careTexts(opening),
      ...reasons.map((reason) => t("access.statedReason", { reason })),
      automated ? t(automationKey(opening)) : "",
      isOther && kind !== "looked" ? html`<a href=${this.apps.has(who) ? "#/apps" : this.ownGuests.has(who) ? "#/links" : this.guests.has(who) ? "#/sharing" : `#/sharing/block/${who}`}>${t("access.block")}</a>` : "",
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
