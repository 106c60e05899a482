// An emergency summary is a separate copy, which the erasure of an entry does not change. The patient can withdraw it in the same step.

import { html, nothing } from "lit";
import type { Session } from "../../client/session.js";
import { t } from "../parts/language.js";
import "../parts/names.js";

/** Returns the institutions that store a patient's emergency summary, like `summary_holders` in the SDK, each with the time at which it was placed. */
export async function summaryHolders(session: Session, patient: string): Promise<Map<string, number>> {
  const { validators }: { validators: { institution: string }[] } = await session.rpc.call("node.status");
  const members = [...new Set(validators.map(({ institution }) => institution))];
  const summaries = await Promise.all(members.map((member) => session.state("summary", patient, member)));
  return new Map(members.flatMap((member, index) => (summaries[index] ? [[member, summaries[index].placed_ms]] : [])));
}

/** Returns a warning for a confirmation dialog, with one checkbox for each summary. */
export function summariesWarning(session: Session, holders: string[]): unknown {
  if (!holders.length) return nothing;
  return html`<p><b>${t("erase.summary")}</b></p>${holders.map((holder) => html`<label class="check"><input type="checkbox" name="summary" value=${holder}>
    ${t("erase.summary.withdraw")} <cs-name .session=${session} .id=${holder}></cs-name></label>`)}`;
}

/** Withdraws the summaries that the patient has ticked. A repetition skips those that are gone. */
export async function withdrawSummaries(session: Session, patient: string, form: FormData): Promise<void> {
  for (const institution of form.getAll("summary").map(String)) {
    if (await session.state("summary", patient, institution)) await session.act("summary.withdraw", { patient, institution });
  }
}
