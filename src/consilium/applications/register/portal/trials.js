// What was said of a trial, and when: its facts, its versions and who approved them. Two institutions that entered the same trial
// stand beside each other.

import { html, nothing } from "lit";
import { day, has, t } from "consilium-web/portal/parts/language.js";
import { verified, when } from "consilium-web/portal/parts/marks.js";
import { nodeAddress } from "consilium-web/portal/parts/node.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { name, sentence } from "consilium-web/portal/parts/sentence.js";
import { facts, inOrder, isOnRecord, nameOf } from "./facts.js";
import { trialsOf } from "./reading.js";

const DAY_MS = 86_400_000;
const DAY_CHARS = 10;
const word = (text) => text.replaceAll(" ", "-");

/** A day as the reader writes it; a month as registries do. @param {string} text */
const written = (text) => (text.length === DAY_CHARS ? day(Date.parse(text)) : text);

/** A field's value: a day, a number, or a status in words. @param {string | number | null} value */
function valueOf(value) {
  if (value === null) return t("trials.unsaid");
  if (typeof value === "number") return value;
  return has(`trials.status.${value}`) ? t(`trials.status.${value}`) : written(value);
}

class TrialsPage extends Page {
  static properties = { typed: { state: true } };

  constructor() {
    super();
    this.typed = "";
    /** @type {import("./reading.js").Known[]} */
    this.found = [];
  }

  async load() {
    this.typed = decodeURIComponent(this.path[0] ?? this.typed);
    this.found = this.typed ? await trialsOf(this.session, nodeAddress(), this.typed) : [];
  }

  /** @param {Map<string, unknown>} changed */
  updated(changed) {
    super.updated(changed);
    if (changed.has("path") && changed.get("path")) this.reload();
  }

  render() {
    return html`<form @submit=${(event) => this.#ask(event)}>
        <label>${t("trials.number")}<input name="number" autocomplete="off" spellcheck="false" required .value=${this.typed}></label>
        <div class="buttons"><button ?disabled=${this.loading}>${t("trials.ask")}</button></div>
      </form>${super.render()}`;
  }

  /** @param {SubmitEvent} event */
  #ask(event) {
    event.preventDefault();
    const number = String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("number")).trim();
    const address = `#/trials/${encodeURIComponent(number)}`;
    if (location.hash === address) this.reload();
    else location.hash = address;
  }

  view() {
    return html`<div role="status">${this.found.map((one) => this.#trial(one))}</div>`;
  }

  /** @param {import("./reading.js").Known} known */
  #trial(known) {
    const said = known.versions.flatMap(({ number, version, registration }) =>
      registration ? [{ version: number, saidMs: version.said_ms, registration }] : []);
    const found = said.length ? facts(said) : null;
    const current = inOrder(said).at(-1)?.registration;
    return html`<section class="trial">
      <h2>${current?.protocolSection?.identificationModule?.briefTitle || t("trials.untitled")}</h2>
      <p class="soft">${known.trial.numbers.join(", ")} ${sentence("trials.owner", { who: name(this.session, known.trial.owner) })}</p>
      ${verified(known.timeMs)}
      ${found ? this.#facts(found, current) : html`<p>${t("trials.closed.all")}</p>`}
      <h3>${t("trials.versions")}</h3>
      <ul class="rows">${known.versions.map((one) => this.#version(one, found?.steps.find((step) => step.version === one.number)))}</ul>
      ${current?.source ? html`<p class="soft">${t("trials.source", { source: current.source })}</p>` : nothing}
    </section>`;
  }

  #facts(found, current) {
    const start = written(current.protocolSection?.statusModule?.startDateStruct?.date ?? "");
    const outcomes = current.protocolSection?.outcomesModule?.primaryOutcomes ?? [];
    const timed = (what, { verdict, day: on, days }) =>
      t(`trials.${what}.${word(verdict)}`, { day: written(on), start: start || t("trials.unsaid"), count: Math.abs(days ?? 0) });
    const isRegistered = isOnRecord(current) && Boolean(current.protocolSection?.statusModule?.studyFirstSubmitDate);
    return html`
      <ul class="facts">
        ${isRegistered ? html`<li>${timed("registered", found.registered)}</li>` : nothing}
        <li>${timed("entered", found.entered)}</li>
        ${found.outcome_changes.map((one) => html`<li>${t("trials.changed", { day: written(one.day), phase: t(`trials.phase.${word(one.phase)}`) })}
          <ul>${one.was.map((text) => html`<li>${t("trials.was", { text })}</li>`)}${one.now.map((text) => html`<li>${t("trials.now", { text })}</li>`)}</ul></li>`)}
        ${found.steps.length && !found.outcome_changes.length ? html`<li>${t("trials.unchanged")}</li>` : nothing}
        ${found.papers.map((one) => html`<li>${t("trials.paper", { paper: one.paper, day: written(one.day), phase: t(`trials.phase.${word(one.phase)}`) })}</li>`)}
      </ul>
      <h3>${t("trials.outcomes")}</h3>
      ${outcomes.length ? html`<ul>${outcomes.map((one) => html`<li>${nameOf(one)}</li>`)}</ul>` : html`<p>${t("trials.outcomes.none")}</p>`}`;
  }

  #version({ number, version, approvals }, step) {
    const standing = approvals.filter((one) => one.revoked_ms === null);
    const takenBack = approvals.filter((one) => one.revoked_ms !== null);
    const changes = (step?.changes ?? []).filter((one) => !one.gone.length && !one.come.length);
    return html`<li>
      <p><b>${t(`trials.paper.${version.paper}`, { number })}</b> ${when(version.said_ms)}
        ${version.document ? html`<a href="${nodeAddress()}/documents/${version.document}" download>${t("trials.file")}</a>` : t("trials.closed")}</p>
      ${changes.map((one) => html`<p class="soft">${t("trials.step", { what: t(`trials.field.${word(one.what)}`), was: valueOf(one.was), now: valueOf(one.now) })}</p>`)}
      ${standing.map((one) => html`<p>${sentence("trials.approved", { who: name(this.session, one.committee), day: new Date(Number(one.from_day) * DAY_MS) })}</p>`)}
      ${takenBack.map((one) => html`<p>${sentence("trials.revoked", { who: name(this.session, one.committee), day: new Date(Number(one.revoked_ms)) })}</p>`)}
      ${approvals.length ? nothing : html`<p>${t("trials.unapproved")}</p>`}
    </li>`;
  }
}
customElements.define("cs-trials", TrialsPage);
