// What a pharmacist checks before dispensing: the alerts, the date of birth, the prescriber, the allergies and the other medicines.

import { html, nothing, type TemplateResult } from "lit";
import type { Session } from "consilium-web/client/session.js";
import { cardsView } from "consilium-web/portal/parts/cds-cards.ts";
import { recordedDay, t } from "consilium-web/portal/parts/language.js";
import { name, sentence } from "consilium-web/portal/parts/sentence.js";
import type { Shown } from "./fill.js";

function listSection(kind: "allergies" | "medicines", lines: TemplateResult[] | undefined): TemplateResult {
  return html`<section aria-label=${t(`fill.${kind}`)}><h3>${t(`fill.${kind}`)}</h3>
    ${lines?.length ? html`<ul>${lines.map((line) => html`<li dir="auto">${line}</li>`)}</ul>` : html`<p>${t(lines ? `fill.${kind}.none` : "fill.notShared")}</p>`}</section>`;
}

function sharedLists({ allergies, chart, ordered_ms: orderedMs }: Shown): TemplateResult {
  if (orderedMs === null) return html`<p class="inset">${t("fill.allergies.unavailable")}</p>`;
  return html`<div class="inset shared-lists">${listSection("allergies", allergies?.map((line) => html`<strong>${line}</strong>`))}
    ${listSection("medicines", chart?.medicines.map(({ name: medicine, details }) => html`<strong>${medicine}</strong> ${details}`))}
    <p class="soft">${t("fill.allergies.source", { date: new Date(orderedMs) })}</p></div>`;
}

/** Renders a prescriber's stop or suspension and the alerts, which belong directly under the medicine's name. */
export function pharmacyAlerts({ stop, suspension, alerts, seen, is_stop_unchecked: isStopUnchecked }: Shown): unknown {
  const isBlocked = ["on_hold", "cancelled", "replaced"].includes(seen.state);
  const warning = stop ? t(`fill.stop.${stop.status}`, { day: recordedDay(stop.day) }) : isBlocked && t("fill.blocked");
  if (!warning && !suspension && !isStopUnchecked && !alerts.length) return nothing;
  return html`<section class="cds-cards" aria-label=${t("cds.title")}><h3 class="hidden">${t("cds.title")}</h3>
    ${warning ? html`<p class="cds-card tone-bad" role="alert"><b>${warning}</b></p>` : nothing}
    ${suspension ? html`<p class="cds-card tone-bad" role="alert"><b>${t(`fill.suspension.${suspension}`)}</b></p>` : nothing}
    ${isStopUnchecked && !warning ? html`<p class="cds-card tone-warning">${t("fill.stop.unchecked")}</p>` : nothing}
    ${cardsView(alerts)}</section>`;
}

/** Returns "Born 12 April 1968". The prescriber's text is shown as it is unless it is a date. */
export const bornText = (born: string): string => t("fill.born", { born: /^\d{4}(-\d\d){0,2}$/.test(born) ? recordedDay(born) : born });

/** The lists are left out after dispensing, because the pharmacy has then deleted them. */
export function patientFacts(session: Session, prescription: Shown, hasDispensed: boolean): TemplateResult {
  const { seen, prescriber } = prescription;
  const doctor = prescriber || (seen.doctor ? name(session, seen.doctor) : "");
  return html`<p>${seen.born ? bornText(seen.born) : t("fill.born.unknown")}</p>
    ${prescription.is_death_reported ? html`<p class="inset" role="alert">${t("fill.death")}</p>` : nothing}
    ${doctor ? html`<p>${sentence("fill.prescriber", { who: doctor, clinic: name(session, seen.clinic) })}</p>` : nothing}
    ${hasDispensed ? nothing : sharedLists(prescription)}`;
}
