// Have one record erased, or all of them; and who has signed that it destroyed its copies.

import { html, nothing } from "lit";
import { hasStrictPowers } from "../../client/blocks.ts";
import { partyOf } from "../../client/identities.ts";
import { generalOf } from "../../client/consents.js";
import { isPart } from "../../client/content-ids.ts";
import { erasedKeys, renewErasedKeys } from "../../client/erased-keys.ts";
import { carryOut, companionsOf, contest, livingIdsOf, planErasure } from "../../client/erasure-plan.ts";
import { coversNewerRecords, erase, erasureCertificate, erasures } from "../../client/erasure.js";
import { CERTAIN, CONDITIONAL, SUSPECTED, followUpsOf, remainingParts } from "../../client/follow-ups.ts";
import { staticContext } from "../chart/context.ts";
import { entryLine } from "../chart/entry.ts";
import { retainedData } from "../export/members.ts";
import { about, day, t } from "../parts/language.js";
import { linkedAccountsWarning } from "../parts/linked-accounts.ts";
import { verified, when } from "../parts/marks.js";
import "../parts/names.js";
import { removeSummary } from "../offline/storage.ts";
import { Page } from "../parts/page.js";
import { sign } from "../parts/sign.js";
import { calledHere } from "../parts/whose.js";
import { summariesWarning, summaryHolders, withdrawSummaries } from "../records/emergency-summaries.ts";
import { partsNotice } from "../records/parts-notice.ts";
import { walletSource } from "../records/wallet-source.ts";
import { summariseErasure } from "./erasure-summary.ts";
import { save } from "./records-saving.js";

const REASONS = ["consent-withdrawn", "recorded-in-error", "no-longer-needed", "objected", "unlawful"];

/** The results of the erasures that this tab has requested, by id. The ledger does not know which files stayed. */
const results = new Map();

class ErasePage extends Page {
  static properties = { problem: { state: true } };

  constructor() {
    super();
    /** @type {any} */
    this.problem = null;
    /** @type {Awaited<ReturnType<typeof erasures>>} */
    this.past = [];
    /** The requesters who are guardians. Several parties can contest their erasures. @type {Set<string>} */
    this.guardians = new Set();
    /** The institutions' answers on what their retention rules have kept. @type {import("../export/members.ts").RetainedData[]} */
    this.retained = [];
    /** The legal holds by id. The other entries of an erasure's list are retention rules. @type {Map<string, import("./erasure-summary.ts").Hold>} */
    this.holds = new Map();
    /** The record that the address names. @type {import("../chart/context.ts").PortalEntry | undefined} */
    this.entry = undefined;
    /** Whether an erased category waits for its next key. */
    this.needsKey = false;
    /** The chart's records that are not erased. @type {Set<string>} */
    this.livingIds = new Set();
    /** The institutions that store an emergency summary, with the time of each. @type {Map<string, number>} */
    this.summaryHolders = new Map();
  }

  async load() {
    this.past = await erasures(this.session, this.patient);
    if (this.past.length) this.livingIds = await livingIdsOf(this.session, this.patient);
    this.summaryHolders = await summaryHolders(this.session, this.patient);
    this.needsKey = this.isOwn && (await erasedKeys(this.session)).length > 0;
    const requesters = this.past.filter(({ outcome }) => outcome === "contested").map((erasure) => erasure.requested_by);
    const identities = await Promise.all(requesters.map((id) => partyOf(this.session, id)));
    this.guardians = new Set(requesters.filter((_, index) => identities[index]?.kind !== "institution"));
    for (const erasure of this.past.filter(({ outcome }) => outcome === "pending")) {
      erasure.isOutdated = await coversNewerRecords(this.session, erasure);
    }
    const keptIds = [...new Set(this.past.flatMap(({ kept }) => kept.map(({ hold }) => hold)))];
    const holds = await Promise.all(keptIds.map((id) => this.session.state("hold", id)));
    this.holds = new Map(keptIds.flatMap((id, index) => (holds[index] ? [[id, holds[index]]] : [])));
    // If an institution does not answer, the page says so beside its rule, so the error needs no message of its own.
    if (this.holds.size < keptIds.length) this.retained = await retainedData({ session: this.session, omit: () => {} }, this.patient);
    if (!this.path[0]) return;
    const source = walletSource(this);
    await source.whenLoaded();
    this.context = await staticContext(source, true);
    this.entry = this.context.chart.entry(this.path[0]);
    if (!this.entry && source.failure) throw source.failure;
  }

  view() {
    // The requests for an erasure's parts are shown with that erasure.
    const companions = new Set(this.past.flatMap((erasure) => companionsOf(this.past, erasure)));
    return html`<cs-refusal .error=${this.problem}></cs-refusal>
      ${this.needsKey ? html`<h2>${t("erase.key")}</h2><p>${t("erase.key.why")}</p>
        <div class="buttons"><button @click=${() => this.#renewKeys()}>${t("erase.key.button")}</button></div>` : nothing}
      ${this.path[0] ? this.#one() : html`<p>${t("erase.one.how")}</p><p><a href="#/records">${t("erase.one.to")}</a></p>`}
      <h2>${t("erase.all")}</h2>
      <p>${about(this.isOwn, "erase.all.why")}</p>
      <div class="buttons"><button class="second" @click=${() => this.#ask({}, "all")}>${t("erase.all.button")}</button></div>
      ${this.past.length ? html`<h2>${t("erase.past")}</h2>
        <ul class="rows">${this.past.filter((one) => !companions.has(one)).toReversed().map((one) => html`<li>${this.#erasure(one)}</li>`)}</ul>
        <div class="buttons"><button class="quiet" @click=${() => this.reload()}>${t("erase.look")}</button></div>` : nothing}`;
  }

  #one() {
    if (!this.entry) return html`<p>${t("erase.gone")}</p>`;
    return html`<h2>${t("erase.one")}</h2>
      <div class="card"><ul class="lines">${entryLine(this.context, this.entry)}</ul></div>
      <div class="buttons"><button class="danger" @click=${() => this.#ask({ records: [this.entry.record.recordId] }, "one")}>${t("erase.one.button")}</button></div>`;
  }

  /** @param {{records?: string[]}} what @param {"one" | "all" | "rest"} scope */
  async #ask(what, scope) {
    // Whoever speaks for others must not take one for another here.
    const whose = this.isOwn ? nothing : html`<p><b>${t("erase.whose", { name: calledHere(this.session, this.patient) })}</b></p>`;
    const waits = !this.isOwn && (await hasStrictPowers(this.session));
    const plan = what.records && (await this.#plan(what.records));
    if (what.records && !plan) return;
    const parts = plan ? partsNotice(plan.family, "erase", (id) => this.context?.chart.entry(id)?.title) : nothing;
    const means = [...(waits ? ["waits"] : []), "closed", scope, ...(scope === "one" ? ["again"] : []), ...(scope === "all" && this.isOwn ? ["booking"] : []), "holders", "kept", "read", "copy"];
    const linked = scope === "all" ? await linkedAccountsWarning(this.session, this.patient, "erase") : nothing;
    const summaries = scope === "all" && this.isOwn ? nothing : summariesWarning(this.session, [...this.summaryHolders.keys()]);
    const done = await sign({
      title: t(`erase.${scope}.ask`), button: t(waits ? "erase.yes.request" : scope === "all" ? "erase.yes.all" : "erase.yes"), danger: true,
      shows: html`${whose}${scope === "one" ? html`<p><b>${this.entry.title}</b></p>` : nothing}
        ${parts}${summaries}${linked}<p>${t("erase.sure")}</p>
        <ul>${means.map((one) => html`<li>${about(this.isOwn, `erase.means.${one}`)}</li>`)}</ul>
        <label>${t("erase.why")} <select name="basis">${REASONS.map((one) => html`<option value=${one}>${t(`erase.why.${one}`)}</option>`)}</select></label>
        <label class="check"><input type="checkbox" required> ${t("erase.understood")}</label>`,
      act: async (given) => {
        // Who speaks for somebody decides about what is not sensitive.
        const compartment = what.records || this.isOwn ? undefined : await generalOf(this.session, this.patient);
        await withdrawSummaries(this.session, this.patient, given);
        const result = await erase(this.session, { ...what, plan, compartment, patient: this.patient, basis: given.get("basis") });
        results.set(result.erasure, result);
      },
    });
    if (!done) return;
    if (scope === "all") removeSummary(this.session.identity, this.patient);
    walletSource(this).refresh();
    location.hash = "#/erase";
    this.reload();
  }

  async #plan(records) {
    this.problem = null;
    try {
      return await planErasure(this.session, this.patient, records, this.past);
    } catch (error) {
      this.problem = error;
      return null;
    }
  }

  /** Says that parts of an erased entry remain, and lets the patient erase or keep them. */
  #remainder(one) {
    const partIds = remainingParts(this.past, one, this.livingIds);
    if (!partIds.length) return nothing;
    const waiting = followUpsOf(this.past, one).filter(({ outcome, records }) => outcome === "pending" && records.some((id) => partIds.includes(id)));
    const dueMs = Math.max(...waiting.filter(({ basis }) => basis === CERTAIN).map((followUp) => followUp.due_ms));
    const suspectedIds = waiting.filter(({ basis }) => basis === SUSPECTED).flatMap(({ records }) => records).filter((id) => partIds.includes(id) && !isPart(id));
    return html`<section class="erasure-part"><h4>${t("erase.rest")}</h4><p>${t("erase.rest.count", { count: partIds.length })}</p>
      ${dueMs > 0 ? html`<p>${t("erase.rest.due", { date: day(dueMs) })}</p>` : nothing}
      ${waiting.some(({ basis }) => basis === CONDITIONAL) ? html`<p>${t("erase.rest.doubtful")}</p>` : nothing}
      ${suspectedIds.length ? html`<p>${t("erase.rest.suspected")}</p>
        <ul>${suspectedIds.map((id, index) => html`<li><a href="#/erase/${id}">${t("erase.rest.open", { number: index + 1 })}</a></li>`)}</ul>` : nothing}
      <div class="buttons">
        ${this.isOwn ? html`<button class="danger" @click=${() => this.#ask({ records: one.records?.filter((id) => !this.livingIds.has(id)) ?? partIds }, "rest")}>${t("erase.rest.button")}</button>` : nothing}
        ${waiting.length ? html`<button class="second" @click=${() => this.#contest(one)}>${t("erase.contest")}</button>` : nothing}</div></section>`;
  }

  #erasure(one) {
    const scope = one.records ? t("erase.records", { count: one.records.length }) : t(one.compartment ? "erase.class" : "erase.whole");
    const missing = one.holders.filter((holder) => !one.attested.includes(holder));
    const listed = (key, all) => (all.length ? html`<p>${t(key)} ${all.map((holder, at) => html`${at ? ", " : ""}${this.#name(holder)}`)}</p>` : nothing);
    const summary = summariseErasure(one, this.holds, this.retained);
    const statements = (items) => items.map(({ holder, text }) => html`<p>${this.#name(holder)} ${text}</p>`);
    const isDue = one.outcome === "pending" && one.requested_by === this.session.identity && one.due_ms <= one.timeMs;
    const outcome = isDue ? (one.isOutdated ? "outdated" : "due") : one.outcome === "contested" && this.guardians.has(one.requested_by) ? "stopped" : summary.outcome;
    return html`<h3>${scope}, ${when(one.requested_ms)}</h3>
      <p>${t(`erase.outcome.${outcome}`, { date: day(one.due_ms) })}</p>
      ${results.get(one.erasure)?.kept_files ? html`<p role="status"><strong>${t("erase.fileKept")}</strong></p>` : nothing}
      ${results.get(one.erasure)?.unread_records ? html`<p role="status"><strong>${t("erase.fileUnknown")}</strong></p>` : nothing}
      ${one.requested_by === this.session.identity ? nothing : html`<p>${t("erase.past.by")} ${this.#name(one.requested_by)}</p>`}
      ${summary.destroyed ? html`<section class="erasure-part"><h4>${t("erase.destroyed")}</h4><p>${summary.destroyed}</p>
        ${listed("erase.attested", one.attested)}${listed("erase.missing", missing)}${statements(summary.notKept)}</section>` : nothing}
      ${this.#remainder(one)}
      ${listed("erase.summary.stays", [...this.summaryHolders].filter(([, placedMs]) => placedMs <= one.carried_out_ms).map(([holder]) => holder))}
      ${summary.kept.length ? html`<section class="erasure-part"><h4>${t("erase.kept")}</h4>${statements(summary.kept)}</section>` : nothing}
      ${one.outcome === "pending" ? html`<div class="buttons"><button class="second" @click=${() => this.#contest(one)}>${t("erase.contest")}</button>
        ${outcome === "due" ? html`<button class="danger" @click=${() => this.#carryOut(one)}>${t("erase.now")}</button>` : nothing}</div>` : nothing}
      ${verified(one.timeMs)}
      <button class="quiet" @click=${() => this.#certificate(one.erasure)}>${t("erase.certificate")}</button>`;
  }

  async #renewKeys() {
    const done = await sign({ title: t("erase.key"), button: t("erase.key.button"), shows: html`<p>${t("erase.key.means")}</p>`,
      act: async () => {
        // If a custodian is unreachable, the next login delivers its share.
        await this.home.owing(true);
        await renewErasedKeys(this.session, (wallet) => this.home.save(wallet));
        await this.home.owing(false);
      } });
    if (done) this.reload();
  }

  // What a hospital ordered of its own records.
  async #contest(erasure) {
    const done = await sign({ title: t("erase.contest"), button: t("erase.contest"), shows: html`<p>${t("erase.contest.means")}</p>`,
      act: () => contest(this.session, this.past, erasure) });
    if (done) this.reload();
  }

  async #carryOut(erasure) {
    const done = await sign({ title: t("erase.now"), button: t("erase.yes"), danger: true, shows: html`<p>${t(erasure.records ? "erase.means.closed" : "erase.now.all")}</p>`,
      act: () => carryOut(this.session, this.past, erasure) });
    if (!done) return;
    removeSummary(this.session.identity, this.patient);
    walletSource(this).refresh();
    this.reload();
  }

  #name = (id) => html`<cs-name .session=${this.session} .id=${id}></cs-name>`;

  async #certificate(id) {
    this.problem = null;
    try {
      save(await erasureCertificate(this.session, id), "application/vnd.consilium.erasure", `certificate-${id.slice(0, 8)}`);
    } catch (error) {
      this.problem = error;
    }
  }
}
customElements.define("cs-erase", ErasePage);
