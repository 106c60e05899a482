// The drafts that a practice's own system has sent, and that wait for the doctor's signature.

import { html, nothing } from "lit";
import { fromBase64, toBase64 } from "consilium-web/client/base64.js";
import { Api } from "consilium-web/portal/parts/api.ts";
import { t } from "consilium-web/portal/parts/language.js";
import { permissionsOf } from "consilium-web/portal/parts/permissions.ts";
import type { Shift } from "consilium-web/portal/shift/shift.js";

export interface WaitingDraft {
  id: string;
  patient: string;
  medication: string;
  text: string;
}

/** Returns no drafts to a doctor who lacks the prescriber's role. */
export async function loadDrafts(shift: Shift): Promise<WaitingDraft[]> {
  const isPermitted = (await permissionsOf(shift)).has("prescription.prescribe");
  return isPermitted ? new Api(shift, "prescription").get<WaitingDraft[]>("drafts") : [];
}

/** Issues a draft and returns the patient's token. Repeating the request issues it only once. */
export async function issueDraft(shift: Shift, id: string, signed: Uint8Array): Promise<string> {
  const body = { resourceType: "Parameters", parameter: [{ name: "text", valueBase64Binary: toBase64(signed) }] };
  const task = await new Api(shift, "prescription").post<{ identifier: [{ value: string }] }>(`/fhir/Task/${id}/$sign`, body, crypto.randomUUID());
  return task.identifier[0].value;
}

export function draftList(drafts: WaitingDraft[], review: (id: string, text: Uint8Array) => void): unknown {
  if (!drafts.length) return nothing;
  return html`<h2>${t("prescribe.waiting")}</h2>
    <ul>${drafts.map((draft) => html`<li><button class="link" @click=${() => review(draft.id, fromBase64(draft.text))}>
      ${[draft.patient, draft.medication].filter(Boolean).join(": ")}</button></li>`)}</ul>
    <h2>${t("prescribe.new")}</h2>`;
}
