// A patient's bills: `#/bills` lists them, and `#/bills/<claim id>` explains one.

import { html, nothing, type TemplateResult } from "lit";
import { formatDate } from "consilium-web/portal/parts/columns.ts";
import { day, listed, t } from "consilium-web/portal/parts/language.js";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { backLink, keyFigures, summaryList } from "consilium-web/portal/parts/summary.ts";
import { tag, type Tone } from "consilium-web/portal/parts/tag.ts";
import { money, reasonText } from "../words.ts";
import { balanceOf, type Bill, type BillStatus, lineShare, toBills } from "./bill.ts";
import type { Claim, ClaimLine } from "./documents.ts";
import { loadClaims } from "./lookup.ts";
import { loadSavedCards } from "./saved-cards.ts";

const TONES: Partial<Record<BillStatus, Tone>> = { waiting: "info", appealed: "info", approved: "good", paid: "good", authorised: "good", denied: "bad", failed: "warning" };
const TITLE_SERVICES_MAX = 3;

function title({ claim, isAuthorisation }: Bill): string {
  const services = [...new Set(claim?.lines.map((line) => line.service))].filter(Boolean);
  const more = services.length - TITLE_SERVICES_MAX;
  const named = listed([...services.slice(0, TITLE_SERVICES_MAX), ...(more > 0 ? [t("bills.more", { count: more })] : [])]) || t("bills.untitled");
  return isAuthorisation ? t("bills.request", { services: named }) : named;
}

const dateOf = ({ claim, state }: Bill): string => formatDate(claim?.lines[0]?.day ?? state.submitted_ms);
const statusTag = ({ status }: Bill): TemplateResult => tag(t(`bills.status.${status}`), TONES[status]);

class BillsPage extends Page {
  #hasCards = false;
  #hasLostCard = false;
  #bills: Bill[] = [];
  #names = new Map<string, string>();

  override async load(): Promise<void> {
    const insurances = await loadSavedCards(this.session, this.storage);
    this.#hasCards = insurances.length > 0;
    this.#hasLostCard = insurances.some(({ coverage }) => coverage.isReplaced);
    this.#bills = toBills(await loadClaims(this.session, insurances.flatMap(({ card, earlier }) => [card, ...earlier])));
    const institutions = new Set(this.#bills.flatMap(({ state }) => [state.provider, state.payer]));
    this.#names = new Map(await Promise.all([...institutions].map(async (id) => [id, calledText(await nameOf(this.session, id))] as const)));
  }

  override view(): unknown {
    const chosen = this.#bills.find(({ id }) => id === this.path[0]);
    if (chosen) return this.#detail(chosen);
    const addCard = html`<a href="#/insurance">${t("bills.addCard")}</a>`;
    if (!this.#hasCards) return html`<p>${t("bills.noCard")} ${addCard}</p>`;
    return html`${this.#hasLostCard ? html`<p class="told">${t("bills.lostCard")} ${addCard}</p>` : nothing}
      ${this.#total()}
      ${this.#bills.length ? html`<ul class="rows bills">${this.#bills.map((bill) => this.#row(bill))}</ul>` : html`<p class="soft">${t("bills.none")}</p>`}`;
  }

  #total(): TemplateResult {
    const { owed, undeterminedCount } = balanceOf(this.#bills);
    const figures = [...owed].map(([currency, amount]) => ({ label: t("bills.total"), value: money(amount, currency) }));
    return html`${figures.length ? html`${keyFigures(figures)}<p class="soft">${t("bills.total.hint")}</p>` : nothing}
      ${figures.length && undeterminedCount ? html`<p class="soft">${t("bills.total.open", { count: undeterminedCount })}</p>` : nothing}`;
  }

  #parties({ state }: Bill): { provider: string; payer: string } {
    return { provider: this.#names.get(state.provider) ?? "", payer: this.#names.get(state.payer) ?? "" };
  }

  #row(bill: Bill): TemplateResult {
    return html`<li><p class="bill-heading"><a href="#/bills/${bill.id}">${title(bill)}</a> ${statusTag(bill)}</p>
      <p class="soft">${this.#parties(bill).provider} · ${dateOf(bill)}</p>
      <p>${this.#outcome(bill)}</p></li>`;
  }

  /** Says what was charged, what the insurer pays and what the patient owes. */
  #outcome(bill: Bill): string {
    const { claim, state, status, insurerPays, patientShare } = bill;
    if (!claim) return t("bills.unavailable");
    const parties = this.#parties(bill);
    const say = (key: string, amount: number | null = null): string => t(`bills.${key}`, { ...parties, amount: money(amount, claim.currency) });
    const opening = bill.isAuthorisation ? say("asked") : say("charged", claim.charged);
    const deadline = state.appealed ?? state.answer_by;
    const waiting = t(deadline < Date.now() ? "bills.overdue" : "bills.due", { ...parties, date: day(deadline) });
    if (status === "waiting") return `${opening} ${waiting}`;
    if (status === "appealed") return `${opening} ${say("appealed")} ${waiting}`;
    if (!bill.isDecided) return `${opening} ${say(status === "denied" ? "notAuthorised" : status)}`;
    const insurer = status === "denied" || insurerPays === 0 ? say("paysNothing") : insurerPays === null ? "" : say(status, insurerPays);
    const share = bill.isPassedOn ? "passedOn" : patientShare === null ? "shareUnknown" : patientShare ? "owe" : "oweNothing";
    const difference = insurerPays !== null && patientShare ? claim.charged - insurerPays - patientShare : 0;
    return [opening, insurer, say(share, patientShare), difference > 0 ? say("difference", difference) : ""].filter(Boolean).join(" ");
  }

  #detail(bill: Bill): TemplateResult {
    const { claim, decision, status } = bill;
    const parties = this.#parties(bill);
    const showsDecision = status !== "cancelled" && status !== "replaced";
    const amounts: [string, number | null][] = [["charged", claim?.charged ?? null], ["insurer", bill.insurerPays], ["share", bill.patientShare]];
    const figures = amounts.filter(([, amount]) => amount !== null).map(([name, amount]) => ({ label: t(`bills.label.${name}`), value: money(amount, claim?.currency ?? "") }));
    const canAppeal = status === "denied" || (bill.isDecided && decision?.lines.some((line) => line.isDenied));
    return html`${backLink("#/bills", t("bills.back"))}
      <h2 class="bill-title">${title(bill)}</h2>
      ${bill.isAuthorisation || !figures.length ? nothing : keyFigures(figures)}
      <p>${this.#outcome(bill)} ${showsDecision ? decision?.reasons.map(reasonText).join(" ") : nothing}</p>
      ${bill.patientShare ? html`<p class="soft">${t("bills.alreadyPaid", parties)}</p>` : nothing}
      ${canAppeal ? html`<p class="told">${t("bills.appeal", parties)}</p>` : nothing}
      ${summaryList([[t("bills.label.status"), statusTag(bill)], [t("bills.label.provider"), parties.provider], [t("bills.label.payer"), parties.payer],
        [t("bills.label.number"), claim?.number], [t("bills.label.authorisation"), status === "authorised" ? decision?.authorisation : ""]])}
      ${claim ? html`<h3>${t("bills.services")}</h3><ul class="rows bills">${claim.lines.map((line) => this.#line(bill, claim, line, showsDecision))}</ul>` : nothing}`;
  }

  #line(bill: Bill, claim: Claim, line: ClaimLine, showsDecision: boolean): TemplateResult {
    const decided = showsDecision ? bill.decision?.lines.find(({ number }) => number === line.number) : undefined;
    const final = bill.isDecided ? decided : undefined;
    const amounts: [string, number | null][] = [["charged", claim.currency ? line.charged : null], ["insurer", final?.paid ?? null],
      ["share", final && !bill.isPassedOn ? lineShare(claim, final) : null]];
    const stated = amounts.filter(([, amount]) => amount !== null).map(([name, amount]) => `${t(`bills.label.${name}`)}: ${money(amount, claim.currency)}`);
    return html`<li><p><strong>${line.service}</strong>${line.day ? html` <span class="soft">${formatDate(line.day)}</span>` : nothing}</p>
      <p>${stated.join(" · ")}</p>
      ${decided?.reasons.length ? html`<p class="soft">${decided.reasons.map(reasonText).join(" ")}</p>` : nothing}</li>`;
  }
}
customElements.define("cs-bills", BillsPage);
