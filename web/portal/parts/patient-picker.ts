// The one way in which staff choose a patient: they search, and then pick a match, even if there is only one.

import { html, nothing, type TemplateResult } from "lit";
import type { Shift } from "../shift/shift.js";
import { camera } from "./camera.js";
import { recordedDay } from "./language.js";
import { Part } from "./part.js";
import { type FoundPatient, type SearchResult, type SearchScope, searchPatients } from "./patient-search.ts";
import "./refusal.js";
import { tag } from "./tag.ts";
import { t } from "./work-texts.ts";

export { findPatient, type FoundPatient } from "./patient-search.ts";

export interface PickerOptions extends SearchScope {
  shift: Shift;
  /** Called with the patient whom the user has picked, and with null if the user takes the choice back. */
  pick?: (patient: FoundPatient | null) => unknown;
  label?: string;
  hint?: string;
  /** The field under which the surrounding form submits the patient's id. */
  name?: string;
  /** The patient who is chosen at first. */
  value?: FoundPatient | null;
  /** The id of the search box, and an error message of the surrounding form. */
  id?: string;
  error?: string;
}

const SEXES = new Set(["female", "male", "other"]);
let pickerCount = 0;

class PatientPicker extends Part {
  static override properties = { options: { attribute: false }, chosen: { state: true }, result: { state: true }, failure: { state: true }, isBusy: { state: true } };
  declare options: PickerOptions;
  declare chosen: FoundPatient | null;
  declare result: SearchResult | null;
  declare failure: unknown;
  declare isBusy: boolean;
  readonly #ownId = `picker-${++pickerCount}`;
  #initialId: string | undefined;
  #searchCount = 0;
  #form: HTMLFormElement | null = null;

  override connectedCallback(): void {
    super.connectedCallback();
    this.#form = this.closest("form");
    this.#form?.addEventListener("reset", this.#reset);
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    this.#form?.removeEventListener("reset", this.#reset);
  }

  override willUpdate(): void {
    const { value } = this.options;
    if (value?.id !== this.#initialId) [this.#initialId, this.chosen] = [value?.id, value ?? null];
  }

  /** A form resets after its write, and the next entry must not be for the previous patient by accident. */
  #reset = (): void => {
    this.#clear();
    this.chosen = this.options.value ?? null;
  };

  /** Removes the matches, and discards the response to a search that is still running. */
  #clear(): void {
    this.#searchCount++;
    [this.result, this.failure, this.isBusy] = [null, null, false];
  }

  get #input(): HTMLInputElement | null {
    return this.querySelector("input[type=search]");
  }

  async #search(text = this.#input?.value.trim()): Promise<void> {
    this.#clear();
    if (!text) return this.#input?.focus();
    const searchNumber = this.#searchCount;
    let [result, failure]: [SearchResult | null, unknown] = [null, null];
    this.isBusy = true;
    try {
      result = await searchPatients(this.options.shift, text, this.options);
    } catch (error) {
      failure = error;
    }
    if (searchNumber === this.#searchCount) [this.result, this.failure, this.isBusy] = [result, failure, false];
  }

  #scanned(code: string): void {
    if (code) return void this.#search(code);
    this.#clear();
    this.result = { patients: [], notes: [t("scan.unreadable")] };
  }

  async #choose(patient: FoundPatient | null): Promise<void> {
    this.#clear();
    this.chosen = patient;
    await this.updateComplete;
    (this.#input ?? this.querySelector("button"))?.focus();
    this.dispatchEvent(new Event("input", { bubbles: true }));
    this.options.pick?.(patient);
  }

  /** Enter searches, and must not submit a surrounding form. It also confirms a word in an input method editor. */
  #onKey(event: KeyboardEvent): void {
    if (event.key !== "Enter" || event.isComposing) return;
    event.preventDefault();
    void this.#search();
  }

  override render(): TemplateResult {
    const { name, label = t("picker.label"), id = this.#ownId } = this.options;
    return html`${name ? html`<input type="hidden" name=${name} .value=${this.chosen?.id ?? ""}>` : nothing}
      ${this.chosen ? html`<div role="group" aria-label=${label}><p class="patient-chosen">${describe(this.chosen)}</p>
        <button type="button" id=${id} class="quiet" @click=${() => this.#choose(null)}>${t("picker.change")}</button></div>` : this.#searchView(label, id)}`;
  }

  #searchView(label: string, id: string): TemplateResult {
    const { isNetworkWide, hint = t(isNetworkWide ? "picker.hint.network" : "picker.hint"), error } = this.options;
    const isTooBroad = (this.failure as { code?: string } | null)?.code === "gateway.too_costly";
    const patients = this.result?.patients ?? [];
    return html`<label for=${id}>${label}</label>
      <div id="${id}-notes"><p class="field-hint">${hint}</p>
        ${error ? html`<p class="field-error"><span class="hidden">${t("form.error")} </span>${error}</p>` : nothing}</div>
      <div class="scan-controls">
        <input id=${id} type="search" maxlength="512" autocomplete="off" autocapitalize="off" spellcheck="false" aria-describedby="${id}-notes"
          aria-invalid=${Boolean(error)} @keydown=${(event: KeyboardEvent) => this.#onKey(event)} @input=${() => this.#clear()}>
        <button type="button" class="second" @click=${() => this.#search()}>${t("picker.search")}</button>
        ${isNetworkWide ? camera(t("picker.scan"), (code) => this.#scanned(code)) : nothing}
      </div>
      <div role="status">${this.isBusy ? html`<p class="busy">${t("shell.working")}</p>` : nothing}
        ${isTooBroad ? html`<p>${t("picker.tooMany")}</p>` : nothing}
        ${this.result ? html`<p>${patients.length ? t("picker.count", { count: patients.length }) : t("picker.none")} ${this.result.notes.join(" ")}</p>` : nothing}</div>
      <cs-refusal .error=${isTooBroad ? null : this.failure}></cs-refusal>
      ${patients.length ? html`<ul class="patient-matches">${patients.map((patient) => html`<li>
        <button type="button" class="second" @click=${() => this.#choose(patient)}>${describe(patient)}</button></li>`)}</ul>` : nothing}`;
  }
}
customElements.define("cs-patient-picker", PatientPicker);

function describe({ name, other_names: otherNames, born, sex, numbers, deceased, linked, isElsewhere }: FoundPatient): TemplateResult {
  const details = [born && t("picker.born", { date: recordedDay(born) }), SEXES.has(sex) && t(`picker.sex.${sex}`), ...numbers,
    otherNames?.length && t("picker.otherNames", { names: otherNames.join(", ") })];
  return html`<b><bdi>${name || t(isElsewhere ? "picker.elsewhere" : "picker.nameless")}</bdi></b>
    ${deceased ? tag(t("picker.deceased"), "bad") : nothing} ${linked?.length ? tag(t("picker.linked"), "neutral") : nothing}
    <span class="patient-details">${isElsewhere ? t("picker.elsewhere.check") : details.filter(Boolean).join(" · ")}</span>`;
}

export const patientPicker = (options: PickerOptions): TemplateResult => html`<cs-patient-picker .options=${options}></cs-patient-picker>`;
