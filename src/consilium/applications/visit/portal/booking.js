// Finding an hour at a clinic and booking it: with a wallet, which keeps the visit, or without, for whoever keeps the link.

import { html, nothing } from "lit";
import { loadSodium } from "consilium-web/client/sodium.js";
import { about, number, t } from "consilium-web/portal/parts/language.js";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { qr } from "consilium-web/portal/parts/qr.js";
import { isStrictNode } from "consilium-web/portal/parts/strict-mode.ts";
import { booker, say } from "./acting.js";
import { calendarOf } from "./calendar.js";
import { choiceOf, reasonCharsMax, register, withChoice } from "./choice.ts";
import { forget, keep } from "./keeping.js";
import { addressOf, linkOf } from "./keys.js";
import { LINE_CHARS_MAX } from "./letter.js";
import { DAYS_SHOWN, clinics, formOf, free, hoursOf, isOpen, priceOf } from "./offers.js";
import { ownCountry, regionFields, regionOf } from "./regions.js";
import { DAY_MS, byDay, clock, dayAndTime, weekday, zone } from "./times.js";
import { unusedSlip } from "./wallet-slips.ts";
import { authoriseFiling } from "./write-basis.ts";

/** So long a browser may take to save a file. */
const SAVING_MS = 60_000;

class Booking extends Page {
  static properties = {
    clinic: { state: true }, country: { state: true }, hours: { state: true }, chosen: { state: true }, slip: { state: true },
    isBusy: { state: true }, isCopied: { state: true }, problem: { state: true }, known: { state: true }, isOldBooked: { state: true },
  };

  /** The details and the choice of the booking that is being submitted. @type {{letter: any, choice: import("./choice.ts").Choice}} */
  #request = null;
  /** In strict mode, every booking names the patient's account, so that an erasure finds its details. */
  #needsAccount = false;

  constructor() {
    super();
    /** @type {{id: string, name: string}[]} */
    this.clinics = [];
    /** A slot that another application's page has chosen (scheduling.ts). @type {any} */
    this.preset = null;
    /** The appointment that this booking replaces. @type {import("./move.ts").Move | null} */
    this.moving = null;
    /** Whether the replaced appointment could not be cancelled. */
    this.isOldBooked = false;
    this.clinic = "";
    this.country = ownCountry();
    this.province = "";
    /** From when on hours are shown. */
    this.fromMs = Date.now();
    /** What can be booked; null until somebody asked. @type {import("./offers.js").Hour[] | null} */
    this.hours = null;
    /** Whether there are free times, and nobody who may see patients of that region. */
    this.isElsewhere = false;
    /** @type {{hour: import("./offers.js").Hour, price: {amount: number, code: string} | null, form: Awaited<ReturnType<typeof formOf>>,
     *   book: ReturnType<typeof booker>} | null} */
    this.chosen = null;
    /** Once it is booked. @type {import("./keys.js").Slip | null} */
    this.slip = null;
    this.isBusy = false;
    this.isCopied = false;
    /** @type {any} */
    this.problem = null;
    /** What the patient's chart says about them. */
    this.known = { name: "", born: "", contact: "" };
  }

  async load() {
    await loadSodium(); // who has no wallet has not needed it yet
    this.#needsAccount = await isStrictNode();
    if (this.home) this.#fillIn().catch(() => {}); // The patient can still type the details.
    if (this.preset) return this.#usePreset();
    if (this.moving) [this.country, this.province = ""] = this.moving.visit.region.split("-");
    const ids = this.moving ? [this.moving.visit.clinic] : await clinics(this.session);
    this.clinics = await Promise.all(ids.map(async (id) => ({ id, name: calledText(await nameOf(this.session, id)) })));
    this.clinic ||= ids.find((id) => id === this.path[0]) ?? (ids.length === 1 ? ids[0] : "");
    if (this.clinic) await this.#find();
  }

  async #fillIn() {
    const { knownDetails } = await import("./known.ts");
    const known = await knownDetails(this);
    const focused = this.querySelector("input:focus")?.getAttribute("name"); // A field must not change while somebody types in it.
    this.known = focused ? { ...known, [focused]: "" } : known;
  }

  get #choice() {
    return this.moving?.choice ?? choiceOf(this.preset?.isInPerson, this.preset?.service);
  }

  async #usePreset() {
    const { hour, price, form, country, province, institutionName } = this.preset;
    [this.clinic, this.country, this.province] = [hour.offered.clinic, country || this.country, province];
    this.clinics = [{ id: this.clinic, name: institutionName }];
    this.chosen = { hour, price, form, book: await this.#booker(hour) };
    requestAnimationFrame(() => this.querySelector("h2")?.focus());
  }

  /** Asks where the patient will be, unless the preset slot is at a known address. */
  #presetRegion() {
    const { preset } = this;
    if (!preset || (preset.isInPerson && regionOf(preset.country, preset.province))) return nothing;
    const change = ({ target: { name, value } }) => (name === "country" ? (this.country = value) : (this.province = value));
    return html`<div @input=${change}>${regionFields(this.country, this.province)}</div>`;
  }

  get #region() {
    const [chosen, previous] = [regionOf(this.country, this.province), this.moving?.visit.region];
    // The form cannot express every region, such as DE-BY.
    return previous && (this.#choice.is_in_person || previous.startsWith(`${chosen}-`)) ? previous : chosen;
  }

  async #find() {
    this.hours = null;
    if (!this.clinic || !this.#region) return;
    const now = Date.now();
    const offers = await hoursOf(this.session, this.clinic, Math.max(now, this.fromMs));
    const all = offers.filter(({ offered }) => !this.moving || offered.practitioner === this.moving.practitioner);
    this.hours = await free(this.session, all, this.#region, now);
    this.isElsewhere = !this.hours.length && all.some((one) => isOpen(one, now));
  }

  /** @param {() => Promise<unknown>} act */
  async #try(act) {
    [this.isBusy, this.problem] = [true, null];
    try {
      await act();
    } catch (error) {
      this.problem = error;
    }
    this.isBusy = false;
  }

  view() {
    if (this.slip) return this.#done(this.slip);
    if (this.#needsAccount && !this.home) return html`<p>${t("booking.needsAccount")}</p>`;
    if (!this.clinics.length) return html`<p>${t("booking.nowhere")}</p>`;
    return this.chosen ? this.#form(this.chosen) : this.#search();
  }

  #search() {
    return html`<form class="search" @submit=${(event) => event.preventDefault()} @change=${(event) => this.#changed(event.currentTarget)}>
        <label>${t("booking.clinic")}<select name="clinic" required>${this.clinics.length > 1 ? html`<option value=""></option>` : nothing}
          ${this.clinics.map(({ id, name }) => html`<option value=${id} ?selected=${id === this.clinic}>${name}</option>`)}</select></label>
        ${this.moving && this.#choice.is_in_person ? html`<p>${this.#choice.place}</p>` : regionFields(this.country, this.province)}
      </form>
      <cs-refusal .error=${this.problem}></cs-refusal>
      <div role="status">${this.isBusy ? html`<p class="busy">${t("shell.loading")}</p>` : this.hours ? this.#hours(this.hours) : nothing}</div>`;
  }

  /** @param {HTMLFormElement} form */
  #changed(form) {
    const given = new FormData(form);
    [this.clinic, this.country, this.province] = ["clinic", "country", "part"].map((one) => String(given.get(one) ?? ""));
    this.fromMs = Date.now();
    return this.#try(() => this.#find());
  }

  /** @param {import("./offers.js").Hour[]} hours */
  #hours(hours) {
    const later = (days) => this.#try(() => {
      this.fromMs = Math.max(Date.now(), this.fromMs + days * DAY_MS);
      return this.#find();
    });
    return html`${hours.length ? html`<p class="soft">${t("booking.zone", { zone: zone(hours[0].fromMs) })}</p>`
        : this.isElsewhere ? html`<p>${t("booking.not-there")}</p>` : html`<p>${t("booking.full", { until: new Date(this.fromMs + DAYS_SHOWN * DAY_MS) })}</p>`}
      ${byDay(hours).map(([day, some]) => html`<h2 class="day">${weekday(day)}</h2><ul class="times">${some.map((one) =>
        html`<li><button class="second" @click=${() => this.#try(() => this.#choose(one))}><time datetime=${new Date(one.fromMs).toISOString()}>${clock(one.fromMs)}</time></button></li>`)}</ul>`)}
      <div class="buttons">${this.fromMs > Date.now() ? html`<button class="quiet" @click=${() => later(-DAYS_SHOWN)}>${t("booking.earlier")}</button>` : nothing}
        <button class="quiet" @click=${() => later(DAYS_SHOWN)}>${t("booking.later")}</button></div>`;
  }

  /** @param {import("./offers.js").Hour} hour */
  async #choose(hour) {
    const [price, form] = await Promise.all([priceOf(this.session, hour.offered), formOf(this.session, hour.offered.clinic)]);
    this.chosen = { hour, price, form, book: await this.#booker(hour) };
    await this.updateComplete;
    /** @type {HTMLElement | null} */ (this.querySelector("h2"))?.focus();
  }

  async #booker(hour) {
    const slip = this.home ? await unusedSlip(this.session, this.patient, hour.id, hour.place) : undefined;
    return booker(this.session, hour, this.#keeper(hour), slip);
  }

  /** Runs only after the new slot is booked, so that a failure cannot leave the patient without an appointment. */
  async #cancelOld() {
    const { slip, visit } = this.moving;
    try {
      await say(this.session, slip.key, "visit.cancel", visit, { visit: slip.visit });
    } catch {
      const current = await this.session.state("visit", slip.visit).catch(() => visit);
      this.isOldBooked = current?.state === "booked";
    }
  }

  /** Without a wallet the address keeps the slip: whoever loads the page anew, or finds it in the history, is at the visit. */
  #keeper(hour) {
    const home = this.storage;
    const registerAndKeep = async (slip, sealed) => {
      const { letter, choice } = this.#request;
      if (letter.patient && choice.chart) {
        await register(this.session, hour.offered.clinic, slip, letter, choice);
        await authoriseFiling(this.session, hour.offered.clinic, letter.patient, hour.untilMs);
      }
      await keep(home, slip, hour, sealed, choice);
    };
    if (home) return { keep: registerAndKeep, drop: (slip) => forget(home, slip.code) };
    const before = location.href;
    return { keep: (slip) => history.replaceState(null, "", `#/visit/${slip.code}`), drop: () => history.replaceState(null, "", before) };
  }

  #form({ hour, price, form }) {
    const freeUntilMs = hour.fromMs - hour.offered.notice_ms;
    const line = (name, complete, isNeeded = true) => html`<label>${about(this.#isOwn, `booking.${name}`)}<input name=${name} ?required=${isNeeded} maxlength=${LINE_CHARS_MAX} autocomplete=${complete} value=${this.known[name]}></label>`;
    return html`<h2 class="first" tabindex="-1">${dayAndTime(hour.fromMs, this.#choice.time_zone)}</h2>
      <p>${t("booking.at", { clinic: this.#clinicName, count: hour.offered.minutes })} <span class="soft">${zone(hour.fromMs, this.#choice.time_zone)}</span></p>
      <form @submit=${(event) => this.#book(event)}>
        ${this.#presetRegion()}
        ${line("name", this.#isOwn ? "name" : "off")}
        ${line("contact", "tel")}${this.#choice.is_in_person ? nothing : html`<p class="hint">${t("booking.contact.why")}</p>`}
        <label>${t("booking.reason")}<textarea name="reason" rows="3" maxlength=${reasonCharsMax(this.#choice)} .defaultValue=${this.preset?.reason.slice(0, reasonCharsMax(this.#choice)) ?? ""}></textarea></label>
        ${price ? html`<label>${t("booking.voucher")}<input name="voucher" class="slip" required autocomplete="off" autocapitalize="characters" spellcheck="false"></label>
          <p class="hint">${t("booking.voucher.why", { price: number(price.amount, { style: "currency", currency: price.code }) })}</p>
          <p>${freeUntilMs > Date.now() ? t("booking.notice", { until: dayAndTime(freeUntilMs, this.#choice.time_zone) }) : t("booking.notice.over")}</p>` : nothing}
        ${this.home && !price ? html`<label class="check"><input type="checkbox" name="selfPaid" ?checked=${this.#choice.is_self_paid}> ${t("booking.selfPaid")}</label>` : nothing}
        <details><summary>${t(this.#choice.is_in_person ? "booking.form.inPerson" : "booking.form")}</summary>${form.text ? html`<pre tabindex="0">${form.text}</pre>` : html`<p><a href=${form.address} download>${t("booking.form.file")}</a></p>`}</details>
        ${this.home ? html`<label class="check"><input type="checkbox" name="chart" ?checked=${this.#choice.chart !== false}> ${about(this.#isOwn, "booking.chart")}</label>
          <p class="hint">${t("booking.chart.hint")}</p>` : nothing}
        <p class="soft">${t("booking.shows")}</p>
        <cs-refusal .error=${this.problem}></cs-refusal>
        <div class="buttons"><button ?disabled=${this.isBusy}>${t(this.isBusy ? "shell.working" : "booking.book")}</button>
          <button type="button" class="second" ?disabled=${this.isBusy} @click=${() => this.#back()}>${t("booking.back")}</button></div>
      </form>`;
  }

  get #isOwn() {
    return !this.home || this.isOwn;
  }

  get #clinicName() {
    return this.clinics.find((one) => one.id === this.clinic)?.name ?? "";
  }

  #back() {
    if (this.preset) return this.preset.back();
    [this.chosen, this.problem] = [null, null];
    return this.#try(() => this.#find());
  }

  /** @param {SubmitEvent} event */
  #book(event) {
    event.preventDefault();
    const given = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const said = (name) => String(given.get(name) ?? "").trim();
    const { book, form } = this.chosen;
    const letter = { name: said("name"), born: this.known.born, contact: said("contact"), reason: said("reason"), patient: given.get("chart") || this.#needsAccount ? this.patient : "" };
    const choice = { ...this.#choice, is_self_paid: given.has("selfPaid"), chart: !this.home || given.has("chart") };
    this.#request = { letter, choice };
    return this.#try(async () => {
      const slip = await book({ region: this.#region, form: form.document, letter: { ...letter, reason: withChoice(letter.reason, choice) }, voucher: said("voucher") });
      if (this.moving) await this.#cancelOld();
      this.slip = slip;
      await this.updateComplete;
      /** @type {HTMLElement | null} */ (this.querySelector("h2"))?.focus();
    });
  }

  async #copy(link) {
    try {
      await navigator.clipboard.writeText(link);
      this.isCopied = true;
    } catch {
      getSelection().selectAllChildren(this.querySelector(".code")); // the browser does not let pages copy
    }
  }

  /** @param {import("./keys.js").Slip} slip */
  #save(slip) {
    const { fromMs, untilMs } = this.chosen.hour;
    const address = URL.createObjectURL(calendarOf({ id: slip.visit, fromMs, untilMs, clinic: this.#clinicName, link: linkOf(slip), isInPerson: this.#choice.is_in_person, place: this.#choice.place }));
    Object.assign(document.createElement("a"), { href: address, download: "visit.ics" }).click();
    setTimeout(() => URL.revokeObjectURL(address), SAVING_MS);
  }

  /** @param {import("./keys.js").Slip} slip */
  #done(slip) {
    const link = linkOf(slip);
    return html`<p class="told" role="status">${t("booking.done", { when: dayAndTime(this.chosen.hour.fromMs, this.#choice.time_zone), clinic: this.#clinicName })}</p>
      ${!this.moving ? nothing : this.isOldBooked
        ? html`<p role="alert"><a href="#/visits/${addressOf(this.moving.slip)}">${t("visits.move.oldBooked")}</a></p>` : html`<p>${t("visits.move.done")}</p>`}
      ${this.#choice.is_in_person ? html`<p>${t("visits.inPerson", { clinic: this.#choice.place || this.#clinicName })}</p>` : nothing}
      <section class="handing"><div><h2 class="first" tabindex="-1">${t("booking.link")}</h2><p>${t(this.#choice.is_in_person ? "booking.link.inPerson" : this.home ? "booking.link.kept" : "booking.link.only")}</p>
        <p class="code">${link}</p>
        <div class="buttons"><button class="second" @click=${() => this.#copy(link)}>${t("booking.copy")}</button>
          <button class="second" @click=${() => this.#save(slip)}>${t("booking.calendar")}</button>
          <a class="button" href=${this.home ? `#/visits/${addressOf(slip)}` : `#/visit/${slip.code}`} @click=${() => this.home || dispatchEvent(new Event("hashchange"))}>${t("booking.go")}</a></div>
        <p role="status">${this.isCopied ? t("booking.copied") : nothing}</p></div>${qr(link, t("booking.qr"))}</section>`;
  }
}
customElements.define("cs-booking", Booking);
