// The ways to reach a monitored patient from an alert or a silent device: the chart, the telephone and the messages.

import { html, nothing, type TemplateResult } from "lit";
import { loadHook } from "consilium-web/portal/parts/hooks.ts";
import { findPatient, t } from "consilium-web/portal/parts/kit.ts";
import type { Shift } from "consilium-web/portal/shift/shift.js";

export interface Contact {
  patient: string;
  /** It is null if the lookup has failed. */
  phones: string[] | null;
  messagesAddress: string | null;
}

/** Each lookup appears in the patient's log, so a page that refreshes passes its `previous` result. A failure must not hide the alert. */
export async function loadContact(shift: Shift, patient: string | null | undefined, previous: Contact | null): Promise<Contact | null> {
  if (!patient) return null;
  if (previous?.patient === patient && previous.phones) return previous;
  const [phones, messagesAddress] = await Promise.all([
    findPatient(shift, patient).then((details) => details?.phones ?? [], () => null),
    loadHook(shift.session, "inbox").then((inbox) => inbox?.patientMessagesAddress(shift, patient) ?? null, () => null),
  ]);
  return { patient, phones, messagesAddress };
}

export function contactView({ patient, phones, messagesAddress }: Contact): TemplateResult {
  return html`<div class="buttons">
      <a class="button second" href="#/chart/${patient}">${t("monitoring.chart")}</a>
      ${phones?.map((phone) => html`<a class="button second" href="tel:${phone.replace(/[^\d+]/g, "")}">${t("monitoring.call", { phone })}</a>`)}
      ${messagesAddress ? html`<a class="button second" href=${messagesAddress}>${t("monitoring.messages")}</a>` : nothing}</div>
    ${phones?.length ? nothing : html`<p class="soft">${t(phones ? "monitoring.noPhone" : "monitoring.phoneUnavailable")}</p>`}`;
}
