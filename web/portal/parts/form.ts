// A form with labels, hints, validation and an error summary, following the NHS design system's patterns.

import { html, nothing, type TemplateResult } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { repeat } from "lit/directives/repeat.js";
import { camera } from "./camera.js";
import { type Choice, type Field, fieldError, FormValues } from "./fields.ts";
import { Part } from "./part.js";
import { patientPicker } from "./patient-picker.ts";
import { keepGroupSeparator, visibleCode } from "./scanner-keys.ts";
import { errorMessage, Submission } from "./submission.ts";
import { t } from "./work-texts.ts";

export type { Choice, Field, FormValues } from "./fields.ts";
export { InputError } from "./submission.ts";

export interface FormOptions {
  fields: Field[];
  /** The text of the submit button. */
  button: string;
  /** Sends the values with the idempotency key. If it throws, the form shows the error and keeps the values. Otherwise it resets. */
  submit: (values: FormValues, key: string) => Promise<unknown>;
  /** Called after each edit, for forms whose fields depend on each other. */
  change?: (values: FormValues) => void;
  /** Styles the button as a warning, for an action that cannot be undone. */
  isDestructive?: boolean;
  /** Rendered between the fields and the submit button. */
  extra?: unknown;
  /** Rendered next to the submit button, such as a link that cancels. */
  secondary?: unknown;
}

let formCount = 0;

class Form extends Part {
  static override properties = { options: { attribute: false }, errors: { state: true }, isBusy: { state: true } };
  declare options: FormOptions;
  /** Messages by field name. The empty name holds an error of the whole form. */
  declare errors: Map<string, string>;
  declare isBusy: boolean;
  readonly #prefix = `form-${++formCount}`;
  readonly #submission = new Submission();

  constructor() {
    super();
    this.errors = new Map();
    this.isBusy = false;
  }

  #id(name: string): string {
    return `${this.#prefix}-${name}`;
  }

  async #submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    if (this.isBusy) return;
    const element = event.target as HTMLFormElement;
    const values = new FormValues(new FormData(element));
    this.errors = this.#validate(values);
    if (!this.errors.size) await this.#send(element, values);
    await this.updateComplete;
    this.querySelector<HTMLElement>(".error-summary")?.focus();
  }

  #validate(values: FormValues): Map<string, string> {
    return new Map(this.options.fields.flatMap((field): [string, string][] => {
      // The browser reports an incomplete date as an empty value.
      const isBadDate = field.type === "date" && this.#control(field.name)?.validity.badInput;
      // A name that was typed but not picked must not count as an empty optional field.
      if (field.type === "patient" && this.#control(field.name)?.value) return [[field.name, t("form.patient", { label: field.label })]];
      const message = isBadDate ? t("form.date", { label: field.label }) : fieldError(field, values);
      return message ? [[field.name, message]] : [];
    }));
  }

  async #send(element: HTMLFormElement, values: FormValues): Promise<void> {
    this.isBusy = true;
    try {
      await this.#submission.run((key) => this.options.submit(values, key));
      element.reset();
    } catch (error) {
      const named = error instanceof Error && "field" in error ? error.field : "";
      this.errors = new Map([[this.options.fields.find((field) => field.name === named)?.name ?? "", await errorMessage(error)]]);
    }
    this.isBusy = false;
  }

  #control(name: string): HTMLInputElement | null {
    return this.querySelector(`[name="${CSS.escape(name)}"]:not([type=hidden]), #${CSS.escape(this.#id(name))}`);
  }

  override render(): TemplateResult {
    const { fields, button, change, isDestructive, extra, secondary } = this.options;
    return html`<form novalidate @submit=${(event: SubmitEvent) => this.#submit(event)}
      @input=${(event: Event) => change?.(new FormValues(new FormData(event.currentTarget as HTMLFormElement)))}>
      ${this.errors.size ? this.#errorSummary() : nothing}
      ${repeat(fields, (field) => field.name, (field) => html`<div class="field ${this.errors.has(field.name) ? "has-error" : ""}
        ${field.isHalf ? "is-half" : ""} ${field.startsRow ? "starts-row" : ""}">${this.#field(field)}</div>`)}
      ${extra ?? nothing}
      <div class="buttons">
        <button class=${isDestructive ? "danger" : ""} aria-disabled=${this.isBusy}>${button}</button>${secondary ?? nothing}
        ${this.isBusy ? html`<span class="busy" role="status">${t("shell.working")}</span>` : nothing}
      </div>
    </form>`;
  }

  #errorSummary(): TemplateResult {
    // The address after # selects the portal's page, so the link must not navigate.
    const link = (name: string, message: string): TemplateResult => html`<a href="#${this.#id(name)}" @click=${(event: Event) => {
      event.preventDefault();
      this.#control(name)?.focus();
    }}>${message}</a>`;
    return html`<div class="error-summary" role="alert" tabindex="-1">
      <h2>${t("form.problem")}</h2>
      <ul>${[...this.errors].map(([name, message]) => html`<li>${name ? link(name, message) : message}</li>`)}</ul>
    </div>`;
  }

  #field(field: Field): TemplateResult {
    const id = this.#id(field.name);
    const error = this.errors.get(field.name);
    const label = field.optional && field.type !== "checkbox" ? `${field.label} ${t("form.optional")}` : field.label;
    const notes = html`<div id="${id}-notes">
      ${field.hint ? html`<p class="field-hint">${field.hint}</p>` : nothing}
      ${error ? html`<p class="field-error"><span class="hidden">${t("form.error")} </span>${error}</p>` : nothing}</div>`;
    if (field.type === "checkbox") {
      return html`<label class="check"><input type="checkbox" name=${field.name} ?checked=${field.value} aria-describedby="${id}-notes">${label}</label>${notes}`;
    }
    if (field.type === "patient") return patientPicker({ ...field, label, id, error });
    if (field.type === "radios" || field.type === "checkboxes") {
      const option = (choice: Choice): TemplateResult => html`<label class="check">
        <input type=${field.type === "radios" ? "radio" : "checkbox"} name=${field.name} value=${choice.value} ?checked=${[field.value].flat().includes(choice.value)}>
        <span>${choice.label}${choice.hint ? html`<span class="field-hint">${choice.hint}</span>` : nothing}</span></label>`;
      return html`<fieldset aria-describedby="${id}-notes"><legend>${label}</legend>${notes}${repeat(field.choices, (choice) => choice.value, option)}</fieldset>`;
    }
    // A new initial value replaces what the user has typed, for example after a scan has filled in the lot.
    return html`<label for=${id}>${label}</label>${notes}${keyed("value" in field ? field.value : undefined, this.#input(field, id, Boolean(error)))}`;
  }

  #input(field: Exclude<Field, { type: "patient" }>, id: string, isInvalid: boolean): TemplateResult {
    const notes = `${id}-notes`;
    if (field.type === "select") {
      return html`<select id=${id} name=${field.name} aria-describedby=${notes} aria-invalid=${isInvalid}>
        <option value="">${t("form.choose")}</option>
        ${repeat(field.choices, (choice) => choice.value, ({ value, label }) => html`<option value=${value} ?selected=${value === field.value}>${label}</option>`)}</select>`;
    }
    if (field.type === "file") {
      return html`<input id=${id} name=${field.name} type="file" accept=${field.accept ?? nothing} aria-describedby=${notes} aria-invalid=${isInvalid}>`;
    }
    if (field.type === "textarea") {
      return html`<textarea id=${id} name=${field.name} rows="5" .defaultValue=${field.value ?? ""} aria-describedby=${notes} aria-invalid=${isInvalid}></textarea>`;
    }
    const isScan = field.type === "scan";
    return html`<input id=${id} name=${field.name} class="input-${field.type ?? "text"}" value=${String(field.value ?? "")} autocomplete="off"
        type=${field.type === "date" || field.type === "password" ? field.type : "text"} inputmode=${field.type === "number" ? "decimal" : nothing}
        spellcheck=${isScan ? "false" : nothing} aria-describedby=${notes} aria-invalid=${isInvalid} @keydown=${isScan ? onScanKey : nothing}>
      ${isScan ? camera(t("scan.camera"), (code) => this.#fillFromCamera(field.name, code), ["data_matrix", "qr_code", "code_128", "ean_13"]) : nothing}`;
  }

  #fillFromCamera(name: string, code: string): void {
    const input = this.#control(name);
    this.errors = new Map(code ? [] : [[name, t("scan.unreadable")]]);
    if (!input || !code) return;
    input.value = visibleCode(code);
    input.dispatchEvent(new Event("input", { bubbles: true }));
  }
}
customElements.define("cs-form", Form);

/** A scanner's Enter key must not submit a half-filled form, so it moves the focus to the next control. */
function onScanKey(event: KeyboardEvent): void {
  keepGroupSeparator(event);
  if (event.key !== "Enter") return;
  event.preventDefault();
  const input = event.target as HTMLInputElement;
  const controls = [...(input.form?.querySelectorAll<HTMLElement>("input:not([hidden], [type=hidden]), select, textarea, button:not([type=button])") ?? [])];
  controls[controls.indexOf(input) + 1]?.focus();
}

/** Renders a form. Forms with different buttons or ids never share values or an idempotency key. */
export const form = (options: FormOptions, id: string | number = options.button): unknown => keyed(id, html`<cs-form .options=${options}></cs-form>`);
