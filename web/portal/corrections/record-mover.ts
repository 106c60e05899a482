// `#/move/PATIENT/RECORD` moves a misfiled record, and the records that belong to it, to the right patient.

import { html, nothing, type TemplateResult } from "lit";
import { contextOf } from "../chart/context.ts";
import { entryHeading } from "../chart/lines.ts";
import { successCallout } from "../parts/callout.ts";
import { type Field, form, type FormValues, InputError } from "../parts/form.ts";
import { Part } from "../parts/part.js";
import type { FoundPatient } from "../parts/patient-picker.ts";
import "../parts/refusal.js";
import { clinicianSource, type ClinicianSource } from "../records/clinician-source.ts";
import { SourceController } from "../records/controller.ts";
import type { SourceRecord } from "../records/source.ts";
import type { Shift } from "../shift/shift.js";
import { personOf } from "../work/chart-source.js";
import { banner } from "../work/patient.js";
import { t } from "./texts.ts";

const REASON_CHARS_MAX = 200;

class RecordMover extends Part {
  static override properties = { related: { state: true }, failure: { state: true }, outcome: { state: true } };
  declare shift: Shift;
  /** The wrong patient's account and the record's id. */
  declare path: string[];
  /** The ids of the other records of the same report or message. */
  declare related: string[] | undefined;
  declare failure: unknown;
  declare outcome: { patient: FoundPatient; isOriginalWithdrawn: boolean; hasLeftParts: boolean } | undefined;
  protected readonly controller = new SourceController(this, () => this.#source);
  #source: ClinicianSource | null = null;
  #rightPatient: FoundPatient | null = null;
  #hasAsked = false;

  get #url(): string {
    return `${this.shift.fhir.base.replace(/fhir$/, "staff")}/moves/${this.path[0]}`;
  }

  override connectedCallback(): void {
    super.connectedCallback();
    if (this.path[0]) this.#source = clinicianSource(this.shift, this.path[0]);
  }

  async #loadRelated(): Promise<void> {
    this.#hasAsked = true;
    try {
      const response: { related: string[] } = await this.shift.fhir.get(`${this.#url}/${this.path[1]}`);
      [this.related, this.failure] = [response.related, null];
    } catch (error) {
      this.failure = error;
    }
  }

  async #move(values: FormValues): Promise<void> {
    const patient = this.#rightPatient;
    if (!patient) return;
    if (patient.id === this.path[0]) throw new InputError(t("move.same"), "patient");
    const body = { records: [this.path[1], ...values.list("related")], to: patient.id, reason: values.text("reason") };
    const { withdrawn, left = [] }: { withdrawn: string[]; left?: string[] } = await this.shift.fhir.post(this.#url, body);
    this.outcome = { patient, isOriginalWithdrawn: withdrawn.length > 0, hasLeftParts: left.length > 0 };
    void this.#source?.refresh();
    await this.updateComplete;
    this.querySelector<HTMLElement>(".success-banner")?.focus();
  }

  override render(): unknown {
    const { outcome } = this;
    const source = this.#source;
    if (!source) return html`<p>${t("correct.gone")}</p>`;
    const details = source.records.find(({ resource }) => resource.resourceType === "Patient")?.resource;
    return html`${banner(personOf({ ...details, id: source.patient }), html`<a class="button quiet" href="#/chart/${source.patient}">${t("correct.chart")}</a>`)}
      ${successCallout(outcome && t("move.done", { name: outcome.patient.name }))}
      ${outcome ? html`${outcome.isOriginalWithdrawn ? html`<p class="inset-text">${t("move.withdrawn")}</p>` : nothing}
        ${outcome.hasLeftParts ? html`<p class="inset-text">${t("move.left")}</p>` : nothing}
        <p><a href="#/chart/${outcome.patient.id}">${t("move.open", { name: outcome.patient.name })}</a></p>` : this.#record(source)}`;
  }

  #record(source: ClinicianSource): TemplateResult {
    const record = source.records.find(({ recordId }) => recordId === this.path[1]);
    if (!record && source.loading) return html`<p class="busy">${t("shell.loading")}</p>`;
    if (!record && source.failure) return html`<cs-refusal .error=${source.failure} .retry=${() => source.refresh()}></cs-refusal>`;
    if (!record) return html`<p>${t("correct.gone")}</p>`;
    const context = contextOf(source, [record], false);
    const entry = context.chart.entry(record.recordId);
    return html`${entry ? html`<div class="card"><ul class="lines"><li><div class="heading">${entryHeading(context, entry)}</div></li></ul></div>` : nothing}
      ${record.source === this.shift.institution ? this.#form(source) : html`<p>${t("move.foreign", { institution: context.sourceName(record.source) })}</p>`}`;
  }

  #form(source: ClinicianSource): unknown {
    if (!this.#hasAsked) void this.#loadRelated();
    if (this.failure) return html`<cs-refusal .error=${this.failure} .retry=${() => this.#loadRelated()}></cs-refusal>`;
    const { related } = this;
    if (!related) return html`<p class="busy">${t("shell.loading")}</p>`;
    const fields: Field[] = [
      { name: "patient", type: "patient", label: t("move.patient"), shift: this.shift, pick: (match) => (this.#rightPatient = match) },
      { name: "reason", label: t("move.reason"), hint: t("move.reason.hint"), maxLength: REASON_CHARS_MAX },
    ];
    const choices = choicesOf(source, source.records.filter(({ recordId }) => related.includes(recordId)));
    if (choices.length) fields.push({ name: "related", type: "checkboxes", label: t("move.related"), optional: true, choices, value: related });
    return html`<p>${t("move.effect")}</p>${form({ button: t("move.submit"), isDestructive: true, fields, submit: (values) => this.#move(values) })}`;
  }
}
customElements.define("cs-record-mover", RecordMover);

function choicesOf(source: ClinicianSource, records: SourceRecord[]): { value: string; label: string }[] {
  const { chart } = contextOf(source, records, false);
  return records.map(({ recordId, resource }) => {
    const entry = chart.entry(recordId);
    return { value: recordId, label: [entry?.title ?? resource.resourceType, entry?.value, entry?.date?.day].filter(Boolean).join(", ") };
  });
}
