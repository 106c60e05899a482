// Finding a patient: a number, a card or an id, typed or scanned, then Enter; or a name on one of the hospital's own lists
// (`#/patients/Group/ward-3`).

import { html, nothing } from "lit";
import { Refused } from "../../client/refused.js";
import { camera } from "../parts/camera.js";
import { recordedDay, t } from "../parts/language.js";
import { Page } from "../parts/page.js";
import "./handover-waiting.js";
import { idIn, personOf, remember } from "./chart-source.js";

class Patients extends Page {
  static properties = {
    typed: { state: true }, asks: { state: true }, told: { state: true }, isAsking: { state: true }, problem: { state: true },
    lists: { state: true }, people: { state: true }, listProblem: { state: true }, isSettled: { state: true },
  };

  constructor() {
    super();
    this.typed = "";
    /** Whether the day of birth is asked for: a number alone is sometimes somebody else's. */
    this.asks = false;
    /** What became of the search, by the key of its text. */
    this.told = "";
    this.isAsking = false;
    /** @type {any} */
    this.problem = null;
    /** The hospital's lists; null until they are there. @type {any[] | null} */
    this.lists = null;
    /** Who is on the one that is shown. @type {import("./chart-source.js").Person[] | null} */
    this.people = null;
    /** @type {any} */
    this.listProblem = null;
    /** Whether the lists stand where they stay: nobody presses the name that has moved there meanwhile. */
    this.isSettled = false;
  }

  // Nobody waits for the lists before they can type.
  async load() {
    this.#list().catch((error) => (this.listProblem = error));
    setTimeout(() => /** @type {HTMLElement | null} */ (this.querySelector("input[name=typed]"))?.focus());
  }

  async #list() {
    const { fhir } = this.shift;
    this.lists = resources(await fhir.get("$lists"));
    const [type, id] = this.path;
    const shown = this.lists.find((one) => one.resourceType === type && one.id === id) ?? this.lists[0];
    this.people = shown ? resources(await fhir.get(`${shown.resourceType}/${shown.id}/$members`)).map(personOf) : [];
    remember(this.shift, this.people);
  }

  view() {
    return html`<cs-handover-waiting .shift=${this.shift} @settled=${() => (this.isSettled = true)}></cs-handover-waiting>
      <form class="find" role="search" @submit=${(event) => this.#submitted(event)}>
        <label>${t("patients.number")}<input name="typed" autocomplete="off" autocapitalize="off" spellcheck="false" required maxlength="512"
          aria-describedby="find-hint" .value=${this.typed}></label>
        <p class="hint" id="find-hint">${t("patients.hint")}</p>
        ${this.asks ? html`<label>${t("patients.born")}<input type="date" name="born" required></label>` : nothing}
        <div role="status">${this.told ? html`<p>${t(this.told)}</p>` : nothing}</div>
        <cs-refusal .error=${this.problem}></cs-refusal>
        <div class="buttons first"><button ?disabled=${this.isAsking}>${t(this.isAsking ? "shell.working" : "patients.open")}</button>
          ${camera(t("patients.scan"), (text) => this.#scanned(text))}</div>
      </form>
      <cs-refusal .error=${this.listProblem}></cs-refusal>
      ${this.lists?.length && this.isSettled ? this.#listed() : nothing}`;
  }

  #listed() {
    const [type, id] = this.path;
    const shown = this.lists.find((one) => one.resourceType === type && one.id === id) ?? this.lists[0];
    const name = (one) => one.name || one.title || one.code?.text || one.id;
    return html`<h2>${this.lists.length > 1 ? t("patients.lists") : name(this.lists[0])}</h2>
      ${this.lists.length > 1 ? html`<p class="pick">${this.lists.map((one, at) => html`<a class="button quiet" href="#/patients/${one.resourceType}/${one.id}"
        aria-current=${id ? one.id === id && one.resourceType === type : at === 0}>${name(one)}</a>`)}</p>` : nothing}
      ${this.people?.length ? html`<ul class="people">${this.people.map((one) => html`<li><a href="#/chart/${one.id}">
        <b>${one.name || t("person.nameless")}</b> ${one.born ? html`<span class="soft">${recordedDay(one.born)}</span>` : nothing}</a></li>`)}</ul>`
        : html`<p class="soft">${this.people ? t("patients.nobody") : t("shell.loading")}</p>`}
      ${this.people?.length ? html`<p><a href="#/overdue/${shown.resourceType}/${shown.id}">${t("overdue.title")}</a></p>` : nothing}`;
  }

  /** @param {SubmitEvent} event */
  #submitted(event) {
    event.preventDefault();
    const given = new FormData(/** @type {HTMLFormElement} */ (event.target));
    return this.#find(String(given.get("typed")), String(given.get("born") ?? ""));
  }

  /** @param {string} text */
  #scanned(text) {
    if (text) return this.#find(text, "");
    this.problem = new Refused("patients.bad_card", t("patients.blurred"));
  }

  /** @param {string} typed @param {string} born */
  async #find(typed, born) {
    if (typed !== this.typed) this.asks = false;
    [this.typed, this.told, this.problem, this.isAsking] = [typed, "", null, true];
    try {
      const id = idIn(typed) || (await this.#match(typed, born));
      if (id) {
        location.hash = `#/chart/${id}`;
        return;
      }
      [this.told, this.asks] = [born ? "patients.unknown" : "patients.uncertain", true];
    } catch (error) {
      this.problem = error;
    }
    this.isAsking = false;
    await this.updateComplete;
    /** @type {HTMLInputElement | null} */ (this.querySelector(this.asks && !born ? "input[name=born]" : "input[name=typed]"))?.focus();
  }

  async #match(typed, born) {
    const patient = { resourceType: "Patient", identifier: [{ value: typed.trim() }], ...(born && { birthDate: born }) };
    const found = resources(await this.shift.fhir.post("Patient/$match", patient));
    return found[0]?.id ?? "";
  }
}
customElements.define("cs-patients", Patients);

/** What a search found, without its notes. @param {any} bundle @returns {any[]} */
const resources = ({ entry = [] }) => entry.filter((/** @type {any} */ one) => one.search?.mode === "match").map((/** @type {any} */ one) => one.resource);
