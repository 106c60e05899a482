// An emergency that waits for its review: since when, who may review it, and, for who works there, how.

import { html, nothing } from "lit";
import { t } from "../parts/language.js";
import { when } from "../parts/marks.js";
import { short } from "../parts/names.js";
import { Part } from "../parts/part.js";
import { name, sentence } from "../parts/sentence.js";
import { people } from "./people.js";

const OUTCOMES = ["justified", "unjustified", "unclear"];

class Review extends Part {
  static properties = { session: { attribute: false }, shift: { attribute: false }, review: { attribute: false }, institutions: { attribute: false },
    outcome: { state: true } };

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
    /** What the reader decided: nothing is suggested, since it stands for ever. */
    this.outcome = "";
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
    const { id, patient, clinician } = this.review;
    if (employers.includes(this.shift.institution)) return html`<p class="soft">${t("reviews.not_ours")}</p>`;
    return html`<details ?open=${this.review.isOverdue}><summary>${t("reviews.next")}</summary><ol>
      <li>${sentence("reviews.next.ask", { who: name(this.session, clinician), patient: t("proofs.patient", { id: short(patient) }) })}</li>
      <li><label>${t("reviews.next.decide")}<select @change=${(event) => (this.outcome = event.target.value)}>
        <option value=""></option>${OUTCOMES.map((one) => html`<option value=${one}>${t(`proofs.word.${one}`)}</option>`)}</select></label></li>
      ${this.outcome ? html`<li>${t("reviews.next.write")}
        <code class="code">consilium emergency review ${id} <span>--node node</span> <span>--outcome ${this.outcome}</span></code></li>` : nothing}</ol></details>`;
  }
}
customElements.define("cs-review", Review);
