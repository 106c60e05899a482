// The form with which a patient or guardian lets a relative read, or a patient appoints a carer as their guardian.

import { html, type TemplateResult } from "lit";
import { FOREVER, grant } from "../../client/consents.js";
import { FAMILY_PURPOSE, appointGuardian } from "../../client/family.ts";
import type { Session } from "../../client/session.js";
import { begun, untilText } from "../pages/sharing-words.js";
import { type Field, type FormValues, form } from "../parts/form.ts";
import { Part } from "../parts/part.js";
import { choosePersonName } from "../parts/people.ts";
import { type ScannedPerson, compartmentField, enteredPerson, personFields, scannedPerson } from "./person-fields.ts";
import { t } from "./texts.ts";

export interface AddContext {
  session: Session;
  patient: string;
  classes: Record<string, string>;
  nowMs: number;
  /** The end of the user's guardianship, or null if the user is the patient. */
  termMs: number | null;
  /** The person whose link opened the page. */
  scanned: ScannedPerson;
}

const DAY_MS = 86_400_000;
const RELATIVE_DAYS = [30, 365];
const CARER_YEARS = [1, 4];

/** Returns the first quarter day that is at least `years` ahead. A guardian's term must end on one. */
function quarterDayAfter(nowMs: number, years: number): number {
  const now = new Date(nowMs);
  return Date.UTC(now.getUTCFullYear() + years, 3 * (Math.floor(now.getUTCMonth() / 3) + 1));
}

class AddForm extends Part {
  static override properties = { context: { attribute: false }, isCarer: { state: true }, scannedName: { state: true } };
  declare context: AddContext;
  declare isCarer: boolean;
  declare scannedName: string;

  override render(): TemplateResult {
    const { scanned, termMs } = this.context;
    const role: Field = { name: "role", type: "radios", label: t("family.form.role"), value: "relative",
      choices: ["relative", "carer"].map((value) => ({ value, label: t(`family.form.role.${value}`), hint: t(`family.form.role.${value}.hint`) })) };
    const fields = [...personFields({ ...scanned, name: this.scannedName || scanned.name }), ...(termMs === null ? [role] : []),
      ...(this.isCarer ? this.#carerFields() : this.#relativeFields())];
    return html`<p class="inset">${t("family.form.warning")}</p>
      ${form({ fields, button: t("family.form.submit"), change: (values) => this.#changed(values), submit: (values) => this.#submit(values) }, "add")}`;
  }

  #changed(values: FormValues): void {
    this.isCarer = values.text("role") === "carer";
    this.scannedName = scannedPerson(values.text("code")).name || this.scannedName;
  }

  #relativeFields(): Field[] {
    const { classes, termMs } = this.context;
    const choices = [...RELATIVE_DAYS.map((days) => ({ value: String(days), label: t(`family.form.days.${days}`) })),
      { value: "0", label: t(termMs === null ? "sharing.form.forever" : "sharing.form.lease") }];
    return [...(termMs === null ? [compartmentField(classes)] : []), { name: "days", type: "radios", label: t("links.form.until"), value: "365", choices }];
  }

  #carerFields(): Field[] {
    const choices = CARER_YEARS.map((years) => quarterDayAfter(this.context.nowMs, years))
      .map((untilMs) => ({ value: String(untilMs), label: begun(untilText(untilMs)) }));
    return [{ name: "term", type: "radios", label: t("links.form.until"), value: choices[0].value, choices },
      { name: "trust", type: "checkbox", label: t("family.form.trust") }];
  }

  async #submit(values: FormValues): Promise<void> {
    const { session, patient, nowMs, termMs } = this.context;
    const person = await enteredPerson(session, patient, values);
    await choosePersonName(session, person, values.text("name"));
    if (this.isCarer) {
      await appointGuardian(session, person, values.number("term"));
    } else {
      const end = values.number("days") ? nowMs + values.number("days") * DAY_MS : FOREVER;
      // Without compartments, the consent covers the general records, which is all that a guardian may share.
      await grant(session, { patient, grantee: person, purposes: [FAMILY_PURPOSE], until: termMs !== null && termMs < end ? termMs : end,
        compartments: termMs === null ? values.list("compartments") : undefined });
    }
    this.dispatchEvent(new Event("added"));
  }
}
customElements.define("cs-family-add", AddForm);
