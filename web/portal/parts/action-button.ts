// A button that performs one write, such as a row action of a worklist.

import { html, nothing, type TemplateResult } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { Part } from "./part.js";
import { errorMessage, Submission } from "./submission.ts";

export interface ActionOptions {
  label: string;
  /** Completes the label for screen readers, such as the patient's name in a row action. */
  subject?: string;
  /** Performs the write with the idempotency key. If it throws, the error appears next to the button. */
  run: (key: string) => Promise<unknown>;
  style?: "primary" | "second" | "danger";
}

class ActionButton extends Part {
  static override properties = { options: { attribute: false }, error: { state: true }, isBusy: { state: true } };
  declare options: ActionOptions;
  declare error: string | undefined;
  declare isBusy: boolean | undefined;
  readonly #submission = new Submission();

  async #run(): Promise<void> {
    if (this.isBusy) return;
    [this.isBusy, this.error] = [true, undefined];
    try {
      await this.#submission.run(this.options.run);
    } catch (error) {
      this.error = await errorMessage(error);
    }
    this.isBusy = false;
  }

  override render(): TemplateResult {
    const { label, subject, style = "second" } = this.options;
    return html`<button type="button" class=${style} aria-disabled=${Boolean(this.isBusy)} aria-label=${subject ? `${label}: ${subject}` : nothing}
        @click=${() => this.#run()}>${label}</button>
      ${this.error ? html`<p class="field-error" role="alert">${this.error}</p>` : nothing}`;
  }
}
customElements.define("cs-action", ActionButton);

export const actionButton = (options: ActionOptions): unknown =>
  keyed(`${options.label}\n${options.subject}`, html`<cs-action .options=${options}></cs-action>`);
