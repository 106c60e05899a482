// *Appointments*: `#/visits` lists a patient's appointments, `#/visits/ab12cd34` opens one, and `#/visits/ab12cd34/move` moves it.

import { html, nothing } from "lit";
import { running } from "consilium-web/portal/areas.js";
import { t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { cardList } from "consilium-web/portal/patient/cards.ts";
import { forget, sendLetters } from "./keeping.js";
import { addressOf } from "./keys.js";
import "./move.ts";
import "./one.js";
import { CLOSED_STATUSES, type OwnVisit, OwnVisits, visitCard } from "./own-visits.ts";
import { DAY_MS } from "./times.js";

const isPast = ({ fromMs, status }: OwnVisit): boolean => (Number.isFinite(fromMs) ? fromMs < Date.now() - DAY_MS : CLOSED_STATUSES.includes(status));

class VisitsPage extends Page {
  #visits = new OwnVisits(this);
  #hasDirectory = false;

  /** The stored appointments appear immediately, so that a slow clinic cannot keep the patient from a waiting room. */
  override async load(): Promise<void> {
    sendLetters(this.session, this.storage).catch(() => {}); // The next visit to this page tries again.
    const visits = (this.#visits = new OwnVisits(this));
    const loadReports = async () => {
      [this.#hasDirectory] = await Promise.all([running(this.session).then((names) => names.has("directory")), visits.load()]);
      this.requestUpdate();
      await visits.loadFromChart();
    };
    void loadReports().catch(() => (visits.isIncomplete = true)).then(() => this.requestUpdate());
  }

  override view(): unknown {
    const { all, isIncomplete } = this.#visits;
    const chosen = all.find(({ slip }) => slip && addressOf(slip) === this.path[0]);
    if (chosen) return this.#detail(chosen);
    const [upcoming, past] = [all.filter((visit) => !isPast(visit)), all.filter(isPast).reverse()];
    const list = (visits: OwnVisit[]) => html`<div class="visits">${cardList(visits.map((visit) => visitCard(this, visit)))}</div>`;
    return html`<div class="buttons first">${this.#hasDirectory ? html`<a class="button" href="#/care">${t("shortcut.care")}</a>` : nothing}
        <a class="button second" href="#/booking">${t("visits.book")}</a></div>
      <h2>${t("visits.upcoming")}</h2>
      ${isIncomplete ? html`<p class="soft">${t("visits.incomplete")}</p>` : nothing}
      ${upcoming.length ? list(upcoming) : html`<p>${t("visits.none")}</p>`}
      ${past.length ? html`<details><summary>${t("visits.earlier", { count: past.length })}</summary>${list(past)}</details>` : nothing}`;
  }

  #detail(visit: OwnVisit): unknown {
    const remove = async () => {
      await forget(this.storage, visit.slip!.code);
      location.hash = "#/visits";
    };
    const back = html`<a href="#/visits">${t("visits.back")}</a>`;
    if (this.path[1] === "move") {
      return html`<cs-move-visit .session=${this.session} .home=${this.home} .patient=${this.patient} .slip=${visit.slip} .choice=${visit.choice}></cs-move-visit>
        <p class="after">${back}</p>`;
    }
    return html`<cs-visit .moveHref=${`#/visits/${addressOf(visit.slip!)}/move`} .session=${this.session} .slip=${visit.slip} .choice=${visit.choice} .status=${visit.status || undefined}></cs-visit>
      <p class="after">${back}
        ${isPast(visit) ? html`<button class="link" @click=${remove}>${t("visits.forget")}</button>` : nothing}</p>`;
  }
}
customElements.define("cs-visits", VisitsPage);
