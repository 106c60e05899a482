// A patient's visits: the next one on top, and one of them by itself (`#/visits/ab12cd34`).

import { html, nothing } from "lit";
import { t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { name } from "consilium-web/portal/parts/sentence.js";
import { ownAppointments } from "./choice.ts";
import { addFromClinic, forget, kept, sendLetters } from "./keeping.js";
import { addressOf, readSlip } from "./keys.js";
import { clinics } from "./offers.js";
import "./one.js";
import { DAY_MS, dayAndTime } from "./times.js";

class Visits extends Page {
  /** What the clinics report, by visit id. @type {Map<string, import("./choice.ts").OwnAppointment>} */
  #reported = new Map();
  /** The ids of the upcoming visits that are cancelled on the ledger. @type {Set<string>} */
  #cancelled = new Set();
  #isIncomplete = false;

  async load() {
    sendLetters(this.session, this.storage).catch(() => {}); // the next time
    Promise.all([this.#askClinics(), this.#findCancelled()]).catch(() => (this.#isIncomplete = true)).then(() => this.requestUpdate());
  }

  /** A clinic reports neither a booking without a chart nor the old time of an appointment that it has moved. */
  async #findCancelled() {
    await Promise.all(kept(this.storage).filter(({ fromMs }) => fromMs >= Date.now() - DAY_MS).map(async ({ code }) => {
      const visitId = readSlip(code).visit;
      const visit = await this.session.state("visit", visitId);
      if (visit?.state === "cancelled" && visit.closes_ms < visit.until_ms) this.#cancelled.add(visitId);
    }));
    this.requestUpdate();
  }

  /** Asks only the clinics that already know the patient, because a call reveals who is asking. */
  async #askClinics() {
    const [open, account] = await Promise.all([clinics(this.session), this.session.state("identity", this.patient)]);
    const linked = kept(this.storage).filter(({ choice }) => choice?.chart).map(({ clinic }) => clinic);
    const known = open.filter((clinic) => clinic === account?.sponsor || linked.includes(clinic));
    await Promise.all(known.map((clinic) => this.#ask(clinic)));
    const others = open.filter((clinic) => !known.includes(clinic));
    const filing = others.length ? await (await import("./known.ts")).filingInstitutions(this) : [];
    await Promise.all(others.filter((clinic) => filing.includes(clinic)).map((clinic) => this.#ask(clinic)));
  }

  async #ask(clinic) {
    try {
      for (const appointment of await ownAppointments(this.session, clinic, this.patient)) {
        this.#reported.set(appointment.visit, appointment);
        const isNew = appointment.code && appointment.start_ms > Date.now() - DAY_MS && !kept(this.storage).some(({ code }) => code === appointment.code);
        if (isNew) await addFromClinic(this.storage, clinic, appointment);
      }
    } catch (error) {
      this.#isIncomplete ||= error.code !== "rpc.unknown_method";
    }
    this.requestUpdate();
  }

  /** The clinic's own description replaces the one that this device stored. @param {import("./keeping.js").Kept} visit */
  #choiceOf({ code, choice }) {
    const reported = this.#reported.get(readSlip(code).visit)?.choice;
    return reported?.service || !choice ? reported : choice;
  }

  /** @param {import("./keeping.js").Kept} visit */
  #summary(visit) {
    const [choice, visitId] = [this.#choiceOf(visit), readSlip(visit.code).visit];
    const status = this.#reported.get(visitId)?.status ?? (this.#cancelled.has(visitId) ? "cancelled" : "");
    const parts = choice ? [t(choice.is_in_person ? "appointments.inPerson" : "appointments.byVideo"), choice.service, choice.clinician] : [];
    return [...parts, ["cancelled", "no-show"].includes(status) && t(`appointments.status.${status}`)].filter(Boolean).join(", ");
  }

  view() {
    const all = kept(this.storage);
    const one = this.path[0] && all.find(({ code }) => addressOf(readSlip(code)) === this.path[0]);
    if (one) {
      return html`<cs-visit .session=${this.session} .slip=${readSlip(one.code)} .choice=${this.#choiceOf(one)} .status=${this.#reported.get(readSlip(one.code).visit)?.status}></cs-visit>
        <p class="after"><a href="#/visits">${t("visits.back")}</a>
          ${one.fromMs < Date.now() - DAY_MS ? html`<button class="link" @click=${() => this.#forget(one.code)}>${t("visits.forget")}</button>` : nothing}</p>`;
    }
    const isPast = ({ fromMs }) => fromMs < Date.now() - DAY_MS;
    const past = all.filter(isPast).reverse();
    return html`<div class="buttons first"><a class="button" href="#/booking">${t("visits.book")}</a></div>
      ${this.#isIncomplete ? html`<p class="soft after">${t("visits.incomplete")}</p>` : nothing}
      ${all.length ? html`${this.#rows(all.filter((one) => !isPast(one)))}` : html`<p class="after">${t("visits.none")}</p>`}
      ${past.length ? html`<details><summary>${t("visits.earlier", { count: past.length })}</summary>${this.#rows(past)}</details>` : nothing}`;
  }

  /** @param {import("./keeping.js").Kept[]} some */
  #rows(some) {
    return some.length ? html`<ul class="rows visits">${some.map((one) => html`<li><p><a href="#/visits/${addressOf(readSlip(one.code))}">${dayAndTime(one.fromMs)}</a></p>
      <p>${name(this.session, one.clinic)}</p><p class="soft">${this.#summary(one)}</p></li>`)}</ul>` : nothing;
  }

  async #forget(code) {
    await forget(this.storage, code);
    location.hash = "#/visits";
  }
}
customElements.define("cs-visits", Visits);
