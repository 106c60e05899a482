// A clinician's visits of today and the days after, by who comes; and one of them by itself (`#/appointments/VISIT`).

import { html, nothing } from "lit";
import { Staffroom } from "consilium-web/client/staffroom.js";
import { t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import "./attending.js";
import { hoursOf } from "./offers.js";
import { DAY_MS, byDay, clock, weekday, zone } from "./times.js";

const DAYS = 7;
/** What is over stays for as long as something may be left to do. */
const BACK_MS = DAY_MS;
/** Whoever comes meanwhile is seen to wait. */
const LOOK_MS = 10_000;
/** Whoever books meanwhile is seen after so many looks. */
const LOOKS_FOR_ALL = 6;

/** Letters (routes/staff.py). */
const ASKED_AT_ONCE = 48;

/**
 * As staff.py says it.
 * @typedef {{visit: string, name: string, born: string, contact: string, reason: string, patient: string}} Comes
 * @typedef {import("./offers.js").Hour & {state: any, comes: Comes}} Appointment
 */

/** Whether nothing is left to be done about it. @param {Appointment} one */
const isPast = ({ state, untilMs }) => untilMs < Date.now() && !isUnsaid(state);
/** The clinician was there, and has not said what became of it. */
const isUnsaid = (state) => state.state === "booked" && state.clinician_ms;

class Appointments extends Page {
  #timer = 0;
  #looks = 0;
  /** What was read of the letters, by visit. @type {Map<string, Comes>} */
  #letters = new Map();

  constructor() {
    super();
    /** @type {Appointment[]} */
    this.all = [];
  }

  connectedCallback() {
    super.connectedCallback();
    this.#timer = window.setInterval(() => this.#look().catch(() => {}), LOOK_MS); // where the node is away, the next time
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    clearInterval(this.#timer);
  }

  async #look() {
    if (this.loading) return;
    if (++this.#looks % LOOKS_FOR_ALL === 0) {
      await this.load();
      return this.requestUpdate();
    }
    const open = this.path[0] ? [] : this.all.filter(({ state }) => state.state === "booked" && state.opens_ms <= Date.now());
    const states = await Promise.all(open.map(({ visit }) => this.session.state("visit", visit)));
    open.forEach((one, i) => (one.state = states[i] ?? one.state));
    if (open.length) this.requestUpdate();
  }

  async load() {
    const { session, shift } = this;
    const hours = (await hoursOf(session, shift.institution, Date.now() - BACK_MS, DAYS + 1))
      .filter(({ visit, offered }) => visit && offered.practitioner === shift.practitioner);
    const states = await Promise.all(hours.map(({ visit }) => session.state("visit", visit)));
    const there = hours.map((one, i) => ({ ...one, state: states[i] })).filter(({ state }) => state);
    const comes = await this.#comes(there.map(({ visit }) => visit));
    this.all = there.map((one, i) => ({ ...one, comes: comes[i] }));
  }

  /** @param {string[]} visits @returns {Promise<Comes[]>} */
  async #comes(visits) {
    const room = new Staffroom(this.shift.fhir);
    const unread = visits.filter((visit) => !this.#letters.get(visit)?.name); // a letter may come later than the booking
    for (let at = 0; at < unread.length; at += ASKED_AT_ONCE) {
      for (const one of await room.act("visit", "comes", { visits: unread.slice(at, at + ASKED_AT_ONCE) })) this.#letters.set(one.visit, one);
    }
    return visits.map((visit) => this.#letters.get(visit));
  }

  view() {
    const [id] = this.path;
    const one = id && this.all.find(({ visit }) => visit === id);
    if (one) {
      return html`<cs-attending .session=${this.session} .shift=${this.shift} .appointment=${one} .all=${this.all}></cs-attending>
        <p class="after"><a href="#/appointments">${t("appointments.back")}</a>${this.#next(one)}</p>`;
    }
    if (!this.all.length) return html`<p>${t("appointments.none")}</p><p><a href="#/hours">${t("hours.nav")}</a></p>`;
    const past = this.all.filter(isPast);
    return html`<p class="soft">${t("booking.zone", { zone: zone(Date.now()) })}</p>
      ${this.#days(this.all.filter((each) => !isPast(each)))}
      ${past.length ? html`<details class="after"><summary>${t("appointments.past", { count: past.length })}</summary>${this.#days(past)}</details>` : nothing}`;
  }

  /** @param {Appointment[]} all */
  #days(all) {
    return byDay(all).map(([day, some]) => html`<h2 class="day">${weekday(day)}</h2><ul class="rows visits">${some.map((each) => this.#row(each))}</ul>`);
  }

  /** Who comes after that. @param {Appointment} one */
  #next({ fromMs }) {
    const next = this.all.find((each) => each.fromMs > fromMs && each.state.state === "booked" && !isPast(each));
    return next ? html`<a href="#/appointments/${next.visit}">${t("appointments.next", { time: clock(next.fromMs), who: next.comes.name || t("appointments.nameless") })}</a>` : nothing;
  }

  /** @param {Appointment} one */
  #row({ visit, fromMs, state, comes }) {
    const standing = state.state === "booked" ? (Date.now() >= state.until_ms ? (isUnsaid(state) ? "unsaid" : "") : state.patient_ms ? "waits" : "") : state.state;
    return html`<li><p><a href="#/appointments/${visit}"><time datetime=${new Date(fromMs).toISOString()}>${clock(fromMs)}</time> ${comes.name || t("appointments.nameless")}</a></p>
      ${comes.reason ? html`<p class="soft">${comes.reason}</p>` : nothing}
      ${standing ? html`<p class=${standing === "waits" ? "good" : "soft"}>${t(`appointments.state.${standing}`)}</p>` : nothing}</li>`;
  }
}
customElements.define("cs-appointments", Appointments);
