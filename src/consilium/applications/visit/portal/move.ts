// Moves an appointment: the patient books another time with the same clinician, and only then is the old time cancelled.

import { html, nothing } from "lit";
import { number, t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import "./booking.js";
import { type Choice, choiceOf, fetchChoice } from "./choice.ts";
import type { Slip } from "./keys.js";
import { priceOf } from "./offers.js";
import { dayAndTime } from "./times.js";

/** The appointment that a booking replaces. `visit` is its state on the ledger. */
export interface Move {
  slip: Slip;
  visit: { clinic: string; from_ms: number; region: string };
  practitioner: string;
  choice: Choice;
}

class MovePage extends Page {
  declare slip: Slip;
  declare choice: Choice | undefined;
  #move: Move | null = null;
  /** The fee that the patient owes for giving up the old time so late, or an empty string. */
  #lateFee = "";

  override async load(): Promise<void> {
    const { session, slip } = this;
    const visit = await session.state("visit", slip.visit);
    if (visit?.state !== "booked" || visit.from_ms <= Date.now()) return;
    const offered = await session.state("visit.offered", visit.offer);
    const price = Date.now() >= visit.from_ms - offered.notice_ms ? await priceOf(session, offered) : null;
    const choice = this.choice ?? (await fetchChoice(session, slip, visit)) ?? choiceOf();
    this.#lateFee = price ? number(price.amount, { style: "currency", currency: price.code }) : "";
    this.#move = { slip, visit, practitioner: offered.practitioner, choice };
  }

  override view(): unknown {
    const move = this.#move;
    if (!move) return html`<p>${t("visits.move.closed")}</p>`;
    return html`<p>${t("visits.move.lead", { when: dayAndTime(move.visit.from_ms, move.choice.time_zone) })}</p>
      ${this.#lateFee ? html`<p class="inset">${t("visits.cancel.late", { price: this.#lateFee })}</p>` : nothing}
      <cs-booking .session=${this.session} .home=${this.home} .patient=${this.patient} .moving=${move}></cs-booking>`;
  }
}
customElements.define("cs-move-visit", MovePage);
