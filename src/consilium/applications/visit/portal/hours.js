// Offering hours: a clinician signs them with the key of their licence, and the clinic puts them on the ledger.

import { html, nothing } from "lit";
import { encode } from "consilium-web/client/codec.js";
import { licenceOf } from "consilium-web/client/emergency.js";
import { tagged } from "consilium-web/client/hash.js";
import { Refused, require } from "consilium-web/client/refused.js";
import { newId } from "consilium-web/client/session.js";
import { Staffroom } from "consilium-web/client/staffroom.js";
import { operations } from "consilium-web/client/shapes.js";
import { fromHex, packed, toHex } from "consilium-web/msgpack.js";
import { number, t } from "consilium-web/portal/parts/language.js";
import { nodeAddress } from "consilium-web/portal/parts/node.js";
import "consilium-web/portal/parts/own-key.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { qr } from "consilium-web/portal/parts/qr.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import { deskOf } from "./keys.js";
import { hoursOf, priceOf } from "./offers.js";
import { DAY_MS, MINUTE_MS, clock, weekday, zone } from "./times.js";

const OPERATION = "visit.offer";
const MINUTES = [10, 15, 20, 30, 45, 60];
const NOTICE_HOURS = [0, 2, 24, 48];
const PLACES_MAX = 48;
const DAYS_SHOWN = 28;
const type = () => operations[OPERATION][0];

/** @typedef {{fromMs: number, minutes: number, places: number, fee: number, currency: any, noticeMs: number}} Wanted */

class Hours extends Page {
  static properties = { wanted: { state: true }, told: { state: true }, problem: { state: true } };

  constructor() {
    super();
    /** What is to be signed. @type {Wanted | null} */
    this.wanted = null;
    /** @type {{id: string, offered: any, price: any}[]} */
    this.offers = [];
    /** The currencies of the network. @type {{id: string, code: string, digits: number}[]} */
    this.currencies = [];
    /** What was typed, as the form has it. @type {Record<string, string>} */
    this.typed = {};
    this.told = "";
    /** @type {any} */
    this.problem = null;
  }

  async load() {
    const { session, shift } = this;
    const [hours, listed] = await Promise.all([hoursOf(session, shift.institution, Date.now(), DAYS_SHOWN), session.state("accounts.currencies")]);
    const own = new Map(hours.filter(({ offered }) => offered.practitioner === shift.practitioner && !offered.withdrawn).map((one) => [one.id, one.offered]));
    this.offers = await Promise.all([...own].map(async ([id, offered]) => ({ id, offered, price: await priceOf(session, offered) })));
    this.currencies = await Promise.all((listed?.listed ?? []).map(async ({ issuer, code }) => {
      const id = toHex(tagged("consilium/currency/1", fromHex(issuer), new TextEncoder().encode(code)).subarray(0, 16));
      return { id, code, digits: (await session.state("accounts.issued", id)).digits };
    }));
  }

  view() {
    return html`${this.told ? html`<p class="told" role="status">${this.told}</p>` : nothing}
      ${this.wanted ? this.#signing(this.wanted) : this.#form()}
      <h2>${t("hours.own")}</h2>
      ${this.offers.length ? html`<ul class="rows">${this.offers.map((one) => this.#offer(one))}</ul>${this.#link()}` : html`<p>${t("hours.none")}</p>`}`;
  }

  /** For the clinic's own page, its letters, and the wall. */
  #link() {
    const link = `${nodeAddress()}/#/book/${this.shift.institution}`;
    return html`<section class="handing"><div><h2>${t("hours.link")}</h2><p>${t("hours.link.how")}</p><p class="code"><a href=${link}>${link}</a></p></div>${qr(link, t("hours.link"))}</section>`;
  }

  #form() {
    const tomorrow = new Date(Date.now() + DAY_MS);
    const plain = [tomorrow.getFullYear(), tomorrow.getMonth() + 1, tomorrow.getDate()].map((one) => String(one).padStart(2, "0")).join("-");
    const { day = plain, from = "09:00", until = "12:00", minutes = "20", fee = "", currency = "", notice = "24" } = this.typed;
    return html`<form @submit=${(event) => this.#check(event)}>
      <div class="beside"><label>${t("hours.day")}<input type="date" name="day" required .value=${day}></label>
        <label>${t("hours.from")}<input type="time" name="from" required .value=${from}></label>
        <label>${t("hours.until")}<input type="time" name="until" required .value=${until}></label></div>
      <p class="hint">${t("booking.zone", { zone: zone(Date.now()) })}</p>
      <label>${t("hours.minutes")}<select name="minutes">${MINUTES.map((one) => html`<option value=${one} ?selected=${String(one) === minutes}>${t("hours.minutes.some", { count: one })}</option>`)}</select></label>
      ${this.currencies.length ? html`<details ?open=${Boolean(fee)}><summary>${t("hours.fee")}</summary>
        <div class="beside"><label>${t("hours.fee.amount")}<input name="fee" inputmode="decimal" autocomplete="off" pattern="\\d+([.,]\\d+)?" .value=${fee}></label>
          <label>${t("hours.fee.currency")}<select name="currency">${this.currencies.map(({ id, code }) => html`<option value=${id} ?selected=${id === currency}>${code}</option>`)}</select></label></div>
          <label>${t("hours.notice")}<select name="notice">${NOTICE_HOURS.map((one) => html`<option value=${one} ?selected=${String(one) === notice}>${t("hours.notice.some", { count: one })}</option>`)}</select></label></details>` : nothing}
      <cs-refusal .error=${this.problem}></cs-refusal>
      <div class="buttons"><button>${t("hours.check")}</button></div>
    </form>`;
  }

  /** @param {SubmitEvent} event */
  #check(event) {
    event.preventDefault();
    const given = new FormData(/** @type {HTMLFormElement} */ (event.target));
    this.typed = Object.fromEntries([...given].map(([name, value]) => [name, String(value)]));
    [this.problem, this.told] = [null, ""];
    try {
      this.wanted = this.#read(this.typed);
    } catch (error) {
      this.problem = error;
    }
  }

  /** @param {Record<string, string>} typed @returns {Wanted} */
  #read({ day, from, until, minutes, fee = "", currency = "", notice = "0" }) {
    const [fromMs, typedMs] = [from, until].map((time) => new Date(`${day}T${time}`).getTime());
    const untilMs = typedMs > fromMs ? typedMs : new Date(typedMs).setDate(new Date(typedMs).getDate() + 1); // past midnight
    const places = Math.floor((untilMs - fromMs) / (Number(minutes) * MINUTE_MS));
    require(fromMs > Date.now(), "visit.in_the_past");
    if (places < 1 || places > PLACES_MAX) throw new Refused("visit.places", String(places));
    const paid = this.currencies.find(({ id }) => id === currency);
    const amount = fee ? Math.round(Number(fee.replace(",", ".")) * 10 ** (paid?.digits ?? 0)) : 0;
    return { fromMs, minutes: Number(minutes), places, fee: amount, currency: amount ? paid : null, noticeMs: amount ? Number(notice) * 60 * MINUTE_MS : 0 };
  }

  /** @param {Wanted} wanted */
  #signing(wanted) {
    return html`<section class="asked-for"><h2 class="first">${weekday(wanted.fromMs)}</h2>
      <p>${this.#said(wanted.fromMs, wanted.minutes, wanted.places)} ${wanted.currency ? this.#paid({ amount: wanted.fee / 10 ** wanted.currency.digits, code: wanted.currency.code }) : ""}</p>
      <p class="soft">${t("hours.means")}</p>
      <cs-own-key .session=${this.session} .button=${t("hours.sign")} .act=${(wallet) => this.#sign(wanted, wallet)}></cs-own-key>
      <p><button class="link" @click=${() => (this.wanted = null)}>${t("hours.back")}</button></p></section>`;
  }

  #said(fromMs, minutes, places) {
    return t("hours.said", { from: clock(fromMs), until: clock(fromMs + minutes * places * MINUTE_MS), count: places, minutes });
  }

  #paid({ amount, code }) {
    return t("hours.paid", { price: number(amount, { style: "currency", currency: code }) });
  }

  /** @param {Wanted} wanted @param {import("consilium-web/client/wallet.js").Wallet} wallet */
  async #sign(wanted, wallet) {
    const { session, shift } = this;
    require(wallet.identity === shift.practitioner, "visit.other_key", wallet.identity);
    const offer = newId();
    const body = {
      offer,
      licence: await licenceOf(session, wallet.identity, wallet.signingKey),
      desk: deskOf(wallet, session.chainId, offer).signingKey,
      from_ms: wanted.fromMs,
      minutes: wanted.minutes,
      places: wanted.places,
      currency: wanted.currency?.id ?? null,
      fee: wanted.fee,
      notice_ms: wanted.noticeMs,
      witness: null,
    };
    const digest = tagged("consilium/attestation/1", packed([fromHex(session.chainId), fromHex(shift.institution), OPERATION, encode(type(), body)]));
    const witness = { identity: wallet.identity, key: wallet.signingKey, signature: toHex(wallet.sign(digest)) };
    await new Staffroom(shift.fhir).act("visit", "offer", { body: toHex(encode(type(), { ...body, witness })) });
    [this.wanted, this.typed, this.told] = [null, {}, t("hours.done", { day: weekday(wanted.fromMs) })];
    this.reload();
  }

  /** @param {{id: string, offered: any, price: any}} one */
  #offer({ id, offered, price }) {
    const taken = offered.places.filter((place) => place).length;
    return html`<li class="act"><div><p><b>${weekday(offered.from_ms)}</b> ${this.#said(offered.from_ms, offered.minutes, offered.places.length)} ${price ? this.#paid(price) : ""}</p>
        <p class="soft">${t("hours.taken", { count: taken })}</p></div>
      <button class="quiet" @click=${() => this.#withdraw(id, taken)}>${t("hours.withdraw")}</button></li>`;
  }

  async #withdraw(id, taken) {
    const done = await sign({ title: t("hours.withdraw.title"), shows: html`<p>${t("hours.withdraw.means")} ${taken ? t("hours.withdraw.taken", { count: taken }) : ""}</p>`,
      button: t("hours.withdraw"), danger: true, act: () => new Staffroom(this.shift.fhir).act("visit", "withdraw", { offer: id }) });
    if (done) this.reload();
  }
}
customElements.define("cs-hours", Hours);
