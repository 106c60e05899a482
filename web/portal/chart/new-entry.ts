// The chart's panels that order a test, refer the patient, or add vital signs, an allergy or a problem. They write through the FHIR endpoint, as a note does.

import { html, nothing } from "lit";
import { record } from "../../client/notes.js";
import { type Field, form, type FormValues } from "../parts/form.ts";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import { addressed, authorOf, letterCategories, letterField, loadRecipients, newIdentifier, type Recipient, recipientField, recordAll, type Resource } from "../referrals/resources.ts";
import { t } from "../referrals/texts.ts";
import { chosenMeta } from "../work/note-categories.ts";
import { CodeSuggestions, conceptOf } from "./code-suggestions.ts";
import type { ChartPage } from "./extensions.ts";
import { vitalSignFields, vitalSigns } from "./vital-signs.ts";

const HL7 = "http://terminology.hl7.org/CodeSystem/";
const NAME_CHARS_MAX = 200;
/** The LOINC codes of common laboratory tests. */
const TESTS = ["58410-2", "51990-0", "24325-3", "24331-1", "4548-4", "3016-3", "1988-5", "6301-6", "24356-8"];
const LABORATORY = { coding: [{ system: "http://snomed.info/sct", code: "108252007", display: "Laboratory procedure" }] };
const REFERRAL = { coding: [{ system: "http://snomed.info/sct", code: "3457005", display: "Patient referral" }] };

type Values = Record<string, string>;
/** `resource` receives the references to the patient and the clinician, and the time. */
interface EntryKind {
  fields(values: Values, recipients: Recipient[]): Field[];
  resource(values: Values, patient: object, author: object, now: string): object | object[];
  /** The field for whose text the gateway suggests codes. */
  codedField?: string;
}

const coded = (system: string, code: string) => ({ coding: [{ system: HL7 + system, code }] });
const textField = (name: string, optional = false): Field => ({ name, label: t(`entry.${name}`), optional, maxLength: NAME_CHARS_MAX });
const choiceField = (name: string, type: "select" | "radios", codes: string[], value?: string): Field =>
  ({ name, type, value, label: t(`entry.${name}`), choices: codes.map((code) => ({ value: code, label: t(`entry.${name}.${code}`) })) });

export const KINDS: Record<string, EntryKind> = {
  order: {
    fields: ({ test, recipient }, recipients) => [choiceField("test", "select", [...TESTS, "other"]), ...(test === "other" ? [textField("service")] : []),
      choiceField("priority", "radios", ["routine", "urgent"], "routine"), textField("reason", true),
      recipientField(recipients, true), ...(recipient ? [letterField(t("referral.letter"), true)] : [])],
    resource: ({ test, service, priority, reason }, subject, requester, authoredOn) => ({
      resourceType: "ServiceRequest", status: "active", intent: "order", priority, subject, requester, authoredOn,
      ...(test === "other" ? { code: { text: service } }
        : { category: [LABORATORY], code: { coding: [{ system: "http://loinc.org", code: test }], text: t(`entry.test.${test}`) } }),
      ...(reason && { reasonCode: [{ text: reason }] }),
    }),
  },
  refer: {
    fields: (_, recipients) => [recipientField(recipients, false), { name: "specialty", label: t("referral.specialty"), maxLength: NAME_CHARS_MAX },
      choiceField("priority", "radios", ["routine", "urgent"], "routine"), letterField(t("referral.letter"))],
    resource: ({ specialty, priority }, subject, requester, authoredOn) =>
      ({ resourceType: "ServiceRequest", status: "active", intent: "order", priority, subject, requester, authoredOn, category: [REFERRAL], code: { text: specialty } }),
  },
  vitals: { fields: vitalSignFields, resource: (values, subject, author, now) => vitalSigns(values, subject, now).map((sign) => ({ ...sign, performer: [author] })) },
  allergy: {
    codedField: "substance",
    fields: () => [{ ...textField("substance"), hint: t("entry.substance.hint") }, textField("reaction", true),
      choiceField("criticality", "radios", ["high", "low", "unable-to-assess"])],
    resource: ({ substance, coding, reaction, criticality }, patient, recorder, recordedDate) => ({
      resourceType: "AllergyIntolerance", clinicalStatus: coded("allergyintolerance-clinical", "active"), code: conceptOf(substance, coding),
      criticality, patient, recorder, recordedDate, ...(reaction && { reaction: [{ manifestation: [{ text: reaction }] }] }),
    }),
  },
  problem: {
    codedField: "diagnosis",
    fields: () => [textField("diagnosis"), choiceField("certainty", "radios", ["confirmed", "provisional"], "confirmed")],
    resource: ({ diagnosis, coding, certainty }, subject, recorder, recordedDate) => ({
      resourceType: "Condition", clinicalStatus: coded("condition-clinical", "active"), verificationStatus: coded("condition-ver-status", certainty),
      category: [coded("condition-category", "problem-list-item")], code: conceptOf(diagnosis, coding), subject, recorder, recordedDate,
    }),
  },
};

class NewEntry extends Part {
  static override properties = { values: { state: true }, recipients: { state: true }, problem: { state: true } };
  declare chart: ChartPage;
  declare panel: "order" | "refer" | "entry";
  /** The type of entry that the form starts with. */
  declare initialKind: string | undefined;
  declare values: Values | undefined;
  declare recipients: Recipient[] | undefined;
  declare problem: unknown;
  /** The resources by their form's values. A retry sends the same bytes, which the endpoint records only once. */
  readonly #sent = new Map<string, Resource[]>();
  readonly #suggestions = new CodeSuggestions(this);

  override firstUpdated(): void {
    if (this.panel !== "entry") void this.#loadRecipients();
  }

  async #loadRecipients(): Promise<void> {
    try {
      [this.recipients, this.problem] = [await loadRecipients(this.chart.shift.session), null];
    } catch (error) {
      this.problem = error;
    }
  }

  get #kind(): EntryKind | undefined {
    return KINDS[this.panel === "entry" ? this.values?.kind ?? this.initialKind ?? "" : this.panel];
  }

  async #record(values: Values): Promise<void> {
    const { shift, source, patient, encounter } = this.chart;
    const recipient = this.recipients?.find(({ value }) => value === values.recipient);
    const letterMeta = values.letter ? await chosenMeta(this, values.letter) : undefined;
    const key = JSON.stringify([values, letterMeta]);
    const entries = [this.#kind?.resource(values, { reference: `Patient/${patient}` }, authorOf(shift), new Date().toISOString())].flat()
      .map((entry) => ({ ...entry, identifier: newIdentifier(), ...(encounter && { encounter }) }) as Resource);
    const resources = this.#sent.get(key) ?? (recipient ? addressed(shift, entries[0], recipient, values.letter ?? "", letterMeta) : entries);
    this.#sent.set(key, resources);
    const isAnchored = await (resources.length > 1 ? recordAll(shift, resources, source.purpose) : record(shift.fhir, resources[0], source.purpose));
    void source.refresh();
    this.chart.closePanel(this.panel, t(!isAnchored ? "entry.later" : recipient ? "referral.placed" : `${this.panel}.recorded`));
  }

  override render(): unknown {
    const kindField = this.panel === "entry" ? [choiceField("kind", "radios", ["vitals", "allergy", "problem"], this.initialKind)] : [];
    const codedField = this.#kind?.codedField;
    const fields = [...kindField, ...(this.#kind?.fields(this.values ?? {}, this.recipients ?? []) ?? [])]
      .flatMap((field) => (field.name === codedField ? [field, ...this.#suggestions.fields()] : [field]));
    const read = (values: FormValues): Values => Object.fromEntries(fields.map(({ name }) => [name, values.text(name)]));
    const change = (values: FormValues): void => {
      if (values.text("kind") !== this.values?.kind) this.#suggestions.hadCode = false;
      this.values = read(values);
      this.#suggestions.search(this.chart.shift, this.values.kind, values.text(this.#kind?.codedField ?? ""), values.text("coding"));
    };
    const extra = fields.some(({ name }) => name === "letter") ? letterCategories(this.chart.shift, this.values?.letter ?? "") : nothing;
    return html`<cs-refusal .error=${this.problem} .retry=${() => this.#loadRecipients()}></cs-refusal>
      ${this.chart.source.hasWriteBasis ? nothing : html`<p class="chart-notice">${t("entry.unconfirmed")}</p>`}
      ${form({ fields, extra, button: t(`${this.panel}.record`), change, submit: (values) => this.#record(read(values)) })}`;
  }
}
customElements.define("cs-new-entry", NewEntry);
