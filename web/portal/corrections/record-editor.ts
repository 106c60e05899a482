// Lets a clinician correct or withdraw one of the institution's own records. The review queue shows it under an accepted
// request, and `#/correct/PATIENT/RECORD` shows it to a clinician who is not a reviewer.

import { html, nothing, type TemplateResult } from "lit";
import { codes } from "../../clinical/elements.ts";
import { CodeSuggestions, conceptOf } from "../chart/code-suggestions.ts";
import { contextOf } from "../chart/context.ts";
import { entryHeading } from "../chart/lines.ts";
import { successCallout } from "../parts/callout.ts";
import { type Field, form, type FormValues, InputError } from "../parts/form.ts";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import { clinicianSource, type ClinicianSource } from "../records/clinician-source.ts";
import { SourceController } from "../records/controller.ts";
import type { SourceRecord } from "../records/source.ts";
import type { Shift } from "../shift/shift.js";
import { personOf } from "../work/chart-source.js";
import { banner } from "../work/patient.js";
import { correctionPatch, type EditableValue, editableValues, ORDER_TYPES, type PatchOperation, withdrawalPatch } from "./record-edits.ts";
import { t } from "./texts.ts";

const CODED_KINDS: Record<string, string> = { AllergyIntolerance: "allergy", Condition: "problem", MedicationAdministration: "medicine", MedicationStatement: "medicine" };

function fieldOf({ path, label, detail, kind, value, choices = [] }: EditableValue): Field {
  const common = { name: path, label: `${t(`correct.field.${label}`)}${detail && ` (${detail})`}` };
  if (kind === "choice") return { ...common, type: "select", value, optional: !value, choices: choices.map((code) => ({ value: code, label: t(`correct.code.${code}`) })) };
  if (kind === "number") return { ...common, type: "number", value: Number(value) };
  if (kind === "date") return { ...common, type: "date", value };
  return { ...common, type: value.includes("\n") ? "textarea" : "text", value, hint: kind === "concept" ? t("correct.uncoded") : undefined };
}

/** Returns the new text of a value, or an empty string if the clinician has left it as it was. */
function changedText({ path, kind, value }: EditableValue, values: FormValues): string {
  const text = kind === "number" ? String(values.number(path)) : values.raw(path).replaceAll("\r\n", "\n").trim();
  return text === value.replaceAll("\r\n", "\n").trim() ? "" : text;
}

class RecordEditor extends Part {
  static override properties = { confirmation: { state: true }, newName: { state: true } };
  declare shift: Shift;
  /** The patient's account and the record's id. */
  declare path: string[];
  declare confirmation: string | undefined;
  /** The changed name of the record, such as its allergen or its drug. */
  declare newName: string | undefined;
  readonly #suggestions = new CodeSuggestions(this);
  protected readonly controller = new SourceController(this, () => this.#source);
  #source: ClinicianSource | null = null;

  override connectedCallback(): void {
    super.connectedCallback();
    if (this.path[0]) this.#source = clinicianSource(this.shift, this.path[0]);
  }

  /** Writes a new version, unless another user has changed the record meanwhile. Without a patch, it deletes the record. */
  async #write({ resource }: SourceRecord, patch: PatchOperation[] | null, confirmation: string): Promise<void> {
    const version = (resource.meta as { versionId?: string } | undefined)?.versionId;
    const headers = { ...(version && { "If-Match": `W/"${version}"` }), ...(patch && { "Content-Type": "application/json-patch+json" }) };
    await this.shift.fhir.ask(patch ? "PATCH" : "DELETE", `${resource.resourceType}/${String(resource.id)}`, { resource: patch, headers });
    this.confirmation = confirmation;
    await this.updateComplete;
    this.querySelector<HTMLElement>(".success-banner")?.focus();
  }

  override render(): unknown {
    const source = this.#source;
    if (!source) return html`<p>${t("correct.gone")}</p>`;
    const details = source.records.find(({ resource }) => resource.resourceType === "Patient")?.resource;
    return html`${banner(personOf({ ...details, id: source.patient }), html`<a class="button quiet" href="#/chart/${source.patient}">${t("correct.chart")}</a>`)}
      ${successCallout(this.confirmation && t(this.confirmation))}
      ${this.confirmation ? nothing : this.#record(source)}`;
  }

  #record(source: ClinicianSource): TemplateResult {
    const record = source.records.find(({ recordId }) => recordId === this.path[1]);
    if (source.loading) return html`<p class="busy">${t("shell.loading")}</p>`;
    if (!record && source.failure) return html`<cs-refusal .error=${source.failure} .retry=${() => source.refresh()}></cs-refusal>`;
    if (!record) return html`<p>${t("correct.gone")}</p>`;
    if (record.source !== this.shift.institution) return html`<p>${t("correct.foreign")}</p>`;
    const context = contextOf(source, [record], false);
    const entry = context.chart.entry(record.recordId);
    return html`${entry ? html`<div class="card"><ul class="lines"><li><div class="heading">${entryHeading(context, entry)}</div></li></ul></div>` : nothing}
      <p>${t("correct.effect")}</p>${ORDER_TYPES.has(record.resource.resourceType) ? html`<p class="inset-text">${t("correct.order")}</p>` : nothing}
      ${this.#correction(record)}${record.resource.resourceType === "Patient" ? nothing : this.#withdrawal(record)}`;
  }

  #correction(record: SourceRecord): unknown {
    const editable = editableValues(record.resource);
    const kind = CODED_KINDS[record.resource.resourceType] ?? "";
    const nameValue = editable.find((value) => value.kind === "concept" && value.label === "name");
    this.#suggestions.hadCode ||= codes(nameValue && record.resource[nameValue.path.slice(1)]).length > 0;
    const fields = editable.flatMap((value) => (value !== nameValue ? [fieldOf(value)]
      : [{ ...fieldOf(value), hint: undefined }, ...(this.newName ? this.#suggestions.fields() : [])]));
    const change = (values: FormValues): void => {
      if (!nameValue) return;
      this.newName = changedText(nameValue, values);
      this.#suggestions.search(this.shift, kind, this.newName, values.text("coding"));
      this.requestUpdate();
    };
    return editable.length ? form({ button: t("correct.save"), fields, change, submit: (values) => {
      const changes = editable.map((value): [EditableValue, string] => [value, changedText(value, values)]).filter(([, text]) => text);
      if (!changes.length) throw new InputError(t("correct.unchanged"));
      const patch = correctionPatch(record.resource, changes).map((operation) => (operation.op === "add" && operation.path === nameValue?.path
        ? { ...operation, value: conceptOf(changedText(nameValue, values), values.text("coding")) } : operation));
      return this.#write(record, patch, "correct.saved");
    } }) : nothing;
  }

  #withdrawal(record: SourceRecord): unknown {
    return form({
      button: t("correct.withdraw"), isDestructive: true, fields: [{ name: "confirmed", type: "checkbox", label: t("correct.withdraw.confirm") }],
      submit: () => this.#write(record, withdrawalPatch(record.resource), "correct.withdrawn"),
    });
  }
}
customElements.define("cs-record-editor", RecordEditor);
