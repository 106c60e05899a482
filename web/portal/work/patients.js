// The staff's start page: the patient search, the inbox's critical items, today's schedule, and the institution's own lists (`#/patients/Group/ward-3`).

import { html, nothing } from "lit";
import "../inbox/critical-items.ts";
import { loadHook } from "../parts/hooks.ts";
import { recordedDay, t } from "../parts/language.js";
import { Page } from "../parts/page.js";
import { patientPicker } from "../parts/patient-picker.ts";
import "./handover-waiting.js";
import { treatsPatients } from "../parts/permissions.ts";
import { personOf, remember } from "./chart-source.js";

class Patients extends Page {
  static properties = {
    lists: { state: true }, people: { state: true }, listProblem: { state: true }, isSettled: { state: true }, schedule: { state: true },
  };

  constructor() {
    super();
    /** The hospital's lists; null until they are there. @type {any[] | null} */
    this.lists = null;
    /** Who is on the one that is shown. @type {import("./chart-source.js").Person[] | null} */
    this.people = null;
    /** @type {any} */
    this.listProblem = null;
    /** Whether the lists stand where they stay: nobody presses the name that has moved there meanwhile. */
    this.isSettled = false;
    this.schedule = /** @type {unknown} */ (nothing);
    this.treatsPatients = false;
  }

  // Nobody waits for the lists before they can type.
  async load() {
    this.#list().catch((error) => (this.listProblem = error));
    loadHook(this.session, "schedule").then(async (hook) => (this.schedule = (await hook?.daySchedule(this.shift)) ?? nothing)).catch((error) => (this.listProblem = error));
    this.treatsPatients = await treatsPatients(this.shift);
    setTimeout(() => /** @type {HTMLElement | null} */ (this.querySelector("input[type=search]"))?.focus());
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
      <div class="find" role="search">${patientPicker({ shift: this.shift, isNetworkWide: true, pick: (patient) => patient && (location.hash = `#/chart/${patient.id}`) })}
        ${this.treatsPatients ? html`<p><a href="#/glass">${t("patients.emergency")}</a></p>` : nothing}</div>
      <div class="day-work"><cs-critical-items .shift=${this.shift}></cs-critical-items><div>${this.schedule}
      <cs-refusal .error=${this.listProblem}></cs-refusal>
      ${this.lists?.length && this.isSettled ? this.#listed() : nothing}
      ${this.lists && this.isSettled && this.treatsPatients ? html`<p><a class="button quiet" href="#/plans">${t("plans.title")}</a></p>` : nothing}</div></div>`;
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
}
customElements.define("cs-patients", Patients);

/** What a search found, without its notes. @param {any} bundle @returns {any[]} */
const resources = ({ entry = [] }) => entry.filter((/** @type {any} */ one) => one.search?.mode === "match").map((/** @type {any} */ one) => one.resource);
