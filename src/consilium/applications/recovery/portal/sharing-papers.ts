// The form that a patient signs at the sharing desk, and her receipt. They appear only in print.

import { html, nothing } from "lit";
import { formatDate, summaryList, t } from "consilium-web/portal/parts/kit.ts";
import { has, listed, moment } from "consilium-web/portal/parts/language.js";
import type { Permit, RecordedForm, SharingDesk } from "./sharing-api.ts";

export const categoryText = (category: string): string => (has(`classes.${category}`) ? t(`classes.${category}`) : category);

/** Says who can read after an agreement. */
export const agreementText = (desk: SharingDesk): string =>
  (desk.default ? t("exchange.terms", { names: listed(Object.values(desk.provider_names)) }) : "");

function permitText(desk: SharingDesk, { reader, categories }: Permit, period: string): string {
  return t("exchange.paper.permit", { reader: desk.provider_names[reader] ?? "", what: listed(categories.map(categoryText)), institution: desk.institution, period });
}

const paper = (title: string, patient: string, content: unknown): unknown =>
  html`<article class="invitation-letter sharing-paper"><h3>${title}</h3><p><b><bdi>${patient}</bdi></b></p>${content}</article>`;

/** Renders the form. `permit` is what the receptionist has entered about sensitive records, if anything. */
export const paperForm = (desk: SharingDesk, patient: string, permit: Permit | undefined): unknown => paper(t("exchange.paper.form", { institution: desk.institution }), patient, html`
  <p>☐ <b>${t("exchange.paper.agree")}</b> ${agreementText(desk)}</p>
  ${permit ? html`<p>☐ <b>${t("exchange.paper.sensitive")}</b> ${permitText(desk, permit, t("exchange.paper.days", { count: permit.days }))}</p>` : nothing}
  <p>☐ <b>${t("exchange.paper.refuse")}</b> ${t("exchange.limits")}</p>
  <p>☐ ${t("exchange.paper.keep")}</p>
  ${desk.default ? html`<p>${t(`exchange.paper.${desk.default}`)}</p>` : nothing}<p>${t("exchange.paper.change")}</p>
  <p class="signature">${t("exchange.signature")}</p>`);

/** Renders the receipt. It names a permit only if the ledger has it. */
export function paperReceipt(desk: SharingDesk, patient: string, form: RecordedForm, permit: Permit | undefined): unknown {
  const untilMs = form.sensitive?.state === "granted" ? form.sensitive.until_ms : 0;
  return paper(t("exchange.paper.receipt", { institution: desk.institution }), patient, html`
    <p><b>${t(`exchange.receipt.${form.state}`)} ${t(form.decision === "agreed" ? "exchange.paper.agree" : "exchange.paper.refuse")}</b></p>
    <p>${form.decision === "agreed" ? agreementText(desk) : t("exchange.limits")} ${form.keep_permits ? t("exchange.paper.keep") : nothing}</p>
    ${permit && untilMs ? html`<p>${permitText(desk, permit, t("exchange.paper.until", { date: formatDate(untilMs) }))}</p>` : nothing}
    ${summaryList([
      [t("exchange.paper.time"), moment(form.chosen_ms)], [t("exchange.paper.clerk"), form.taken_by], [t("exchange.evidence"), t(`exchange.${form.evidence}`)],
      [t("exchange.reference"), form.reference], [t("exchange.paper.id"), form.form],
    ])}<p>${t("exchange.paper.change")}</p>`);
}
