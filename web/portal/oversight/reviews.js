// Emergencies that wait for their review, alarms, and evidence against validators. Everybody may read this page: it names
// institutions and no patient. Auditors get a link to their workspace.

import { html, nothing } from "lit";
import { contradictions, openReviews, rateAlarms } from "../../client/reviews.js";
import { t } from "../parts/language.js";
import { verified, when } from "../parts/marks.js";
import { Page } from "../parts/page.js";
import { name, sentence } from "../parts/sentence.js";
import "./reviews-one.js";
import "./words.js";

/** Alarms stay on the page for so long. */
const SHOWN_MS = 90 * 24 * 60 * 60 * 1000;

class ReviewsPage extends Page {
  /** @type {Awaited<ReturnType<typeof openReviews>>} */
  owed = null;
  alarms = [];
  faults = [];
  /** Openings of summaries that this node has not told the ledger. */
  unreported = 0;
  /** The network's institutions. @type {string[]} */
  institutions = [];

  async load() {
    const { session } = this;
    const [owed, faults, status] = await Promise.all([openReviews(session), contradictions(session), session.rpc.call("node.status")]);
    this.alarms = await rateAlarms(session, owed.timeMs - SHOWN_MS);
    this.institutions = [...new Set(status.validators.map((one) => one.institution))];
    [this.owed, this.faults, this.unreported] = [owed, faults, status.emergencies.openings_unreported ?? 0];
  }

  view() {
    const { reviews, count, timeMs } = this.owed;
    const overdue = reviews.filter((one) => one.isOverdue);
    const open = reviews.filter((one) => !one.isOverdue);
    const isQuiet = !this.alarms.length && !this.faults.length && !this.unreported;
    return html`
      <p class="glance ${overdue.length ? "bad" : "good"}">${overdue.length ? t("reviews.overdue", { count: overdue.length }) : t("reviews.none")}</p>
      ${verified(timeMs)}
      ${this.#list(overdue)}
      ${open.length ? html`<h2>${t("reviews.open")}</h2>${this.#list(open)}` : nothing}
      ${count > reviews.length ? html`<p>${t("reviews.more", { count: count - reviews.length })}</p>` : nothing}
      <h2>${t("reviews.alarms")}</h2>
      ${isQuiet ? html`<p>${t("reviews.quiet")}</p>` : html`<ul class="rows">
        ${this.unreported ? html`<li>${t("reviews.unreported", { count: this.unreported })}</li>` : nothing}
        ${this.alarms.map((one) => this.#alarm(one))}
        ${this.faults.map((one) => this.#fault(one))}</ul>`}`;
  }

  #list(reviews) {
    return reviews.length ? html`<ul class="rows">${reviews.map((one) => html`<li><cs-review .session=${this.session} .shift=${this.shift}
      .review=${one} .institutions=${this.institutions}></cs-review></li>`)}</ul>` : nothing;
  }

  #alarm({ clinician, institution, count, timeMs }) {
    const who = this.shift ? name(this.session, clinician) : sentence("reviews.somebody", { at: name(this.session, institution) });
    return html`<li><p>${sentence("reviews.often", { who, count })}</p><p class="soft">${when(timeMs)}. ${t("reviews.often.next")}</p></li>`;
  }

  #fault({ institution, height, kind, timeMs, removedHeight }) {
    const next = removedHeight === null ? t("reviews.fault.next") : t("reviews.fault.removed", { height: removedHeight });
    return html`<li><p>${sentence(`reviews.fault.${kind}`, { who: name(this.session, institution), height })}</p>
      <p class="soft">${when(timeMs)}. ${next}</p></li>`;
  }
}
customElements.define("cs-reviews", ReviewsPage);
