// Keeps a staff page from opening for an id that belongs to no patient, where it would look like an empty chart.

import { html, type TemplateResult } from "lit";
import { isAway } from "../../client/refused.js";
import { Part } from "../parts/part.js";
import { patientPicker } from "../parts/patient-picker.ts";
import { patientExists } from "../parts/patient-search.ts";
import { t } from "../parts/work-texts.ts";
import type { Shift } from "../shift/shift.js";
import { idIn } from "./chart-source.js";

class UnknownPatient extends Part {
  declare shift: Shift;

  override render(): TemplateResult {
    return html`<h2>${t("picker.notFound")}</h2><p>${t("picker.notFound.text")}</p>
      ${patientPicker({ shift: this.shift, isNetworkWide: true, pick: (patient) => patient && location.replace(`#/chart/${patient.id}`) })}`;
  }
}
customElements.define("cs-unknown-patient", UnknownPatient);

/** Returns the element that replaces a page whose path begins with an unknown id. During an outage, the page reports the outage itself. */
export async function replacementForUnknownPatient(shift: Shift, [typedId]: string[]): Promise<string | null> {
  if (!typedId) return null;
  try {
    return idIn(typedId) && (await patientExists(shift.session, idIn(typedId))) ? null : "cs-unknown-patient";
  } catch (error) {
    if (isAway(error)) return null;
    throw error;
  }
}
