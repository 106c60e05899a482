// An emergency that waits for its review: since when, who may review it, and, for who works there, how.

import { html, nothing } from "lit";
import { until } from "lit/directives/until.js";
import { t } from "../parts/language.js";
import { when } from "../parts/marks.js";
import { Part } from "../parts/part.js";
import { permissionsOf } from "../parts/permissions.ts";
import { name, sentence } from "../parts/sentence.js";
import { people } from "./people.js";

class Review extends Part {
  static properties = { session: { attribute: false }, shift: { attribute: false }, review: { attribute: false }, institutions: { attribute: false } };

  constructor() {
    super();
    /** @type {import("../../client/session.js").Session} */
    this.session = null;
    /** @type {import("../shift/shift.js").Shift | null} */
    this.shift = null;
    /** @type {any} */
    this.review = null;
    /** @type {string[]} */
    this.institutions = [];
  }

  render() {
    const { institution, reason, declared_ms: declaredMs, dueMs, isOverdue, employers } = this.review;
    const who = (id) => name(this.session, id);
    const may = this.institutions.filter((id) => !employers.includes(id));
    return html`
      <p class="${isOverdue ? "bad" : ""}"><strong>${sentence(isOverdue ? "reviews.since" : "reviews.until", { when: when(dueMs) })}</strong></p>
      <p>${sentence("reviews.emergency", { who: who(institution), when: when(declaredMs), reason: t(`reviews.reason.${reason}`) })}
        ${may.length ? sentence("reviews.may", { who: people(may, who, "disjunction") }) : t("reviews.may.nobody")}</p>
      ${this.shift ? this.#next(employers) : nothing}`;
  }

  #next(employers) {
    if (employers.includes(this.shift.institution)) return html`<p class="soft">${t("reviews.not_ours")}</p>`;
    const link = permissionsOf(this.shift).then((permissions) => permissions.has("audit.review")
      ? html`<a href="#/emergencies/${this.review.id}">${t("reviews.next.open")}</a>` : t("reviews.next.auditor"));
    return html`<p>${until(link)}</p>`;
  }
}
customElements.define("cs-review", Review);
