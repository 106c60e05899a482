// A field for barcode scanners, typed codes and the camera. It processes scans in order, so the user can keep scanning.

import { html, nothing, type TemplateResult } from "lit";
import { camera } from "./camera.js";
import { Part } from "./part.js";
import { fromScanner, keepGroupSeparator, visibleCode } from "./scanner-keys.ts";
import { errorMessage, isOutcomeUnknown, Submission } from "./submission.ts";
import { t } from "./work-texts.ts";

export interface ScanOptions {
  label: string;
  hint?: string;
  /** Handles one code, in which the group separator is U+001D. If it returns a string, the field announces it. */
  scan: (code: string, key: string) => Promise<unknown> | unknown;
  /** The text of the button for typed codes. */
  button?: string;
}

interface Scan {
  code: string;
  submission: Submission;
}

interface Failure {
  message: string;
  scan?: Scan;
  canRetry?: boolean;
}

const WAITING_SCANS_MAX = 100;
const SHOWN_CODE_CHARS_MAX = 80;
const CAMERA_FORMATS = ["data_matrix", "qr_code", "code_128", "ean_13"];
let fieldCount = 0;

class ScanField extends Part {
  static override properties = { options: { attribute: false } };
  declare options: ScanOptions;
  readonly #id = `scan-${++fieldCount}`;
  readonly #waiting: Scan[] = [];
  /** A failure stays visible during later scans, because the user may not be looking at the screen. */
  #failures: Failure[] = [];
  #result = "";

  override connectedCallback(): void {
    super.connectedCallback();
    document.addEventListener("keydown", this.#captureScan);
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    document.removeEventListener("keydown", this.#captureScan);
  }

  /** If a scan begins while no input has the focus, the page's first scan field takes it. */
  readonly #captureScan = (event: KeyboardEvent): void => {
    const isCharacter = event.key?.length === 1 && event.key !== " " && !event.ctrlKey && !event.metaKey && !event.altKey;
    const isTyping = (event.target as Element).closest("input:not([type=checkbox], [type=radio]), textarea, select, dialog");
    if (isCharacter && !isTyping && document.querySelector("cs-scan-field") === this) this.querySelector("input")?.focus();
  };

  #submit(event: SubmitEvent): void {
    event.preventDefault();
    const input = this.querySelector("input") as HTMLInputElement;
    const code = fromScanner(input.value.trim());
    input.value = "";
    input.focus();
    if (code) this.#accept(code);
  }

  #accept(code: string): void {
    // Scanning an item again is a retry of its failed scan, and so uses the same idempotency key.
    const failed = this.#failures.find((failure) => failure.scan?.code === code)?.scan;
    this.#failures = this.#failures.filter((failure) => failure.scan && failure.scan !== failed);
    const scan = failed ?? { code, submission: new Submission() };
    if (!code) this.#failures.push({ message: t("scan.unreadable") });
    else if (this.#waiting.length >= WAITING_SCANS_MAX) this.#failures.push({ message: t("scan.tooMany"), scan });
    else if (this.#waiting.push(scan) === 1) void this.#process();
    this.requestUpdate();
  }

  async #process(): Promise<void> {
    for (; this.#waiting.length; this.#waiting.shift()) {
      const [scan] = this.#waiting;
      this.#result = "";
      try {
        const result = await scan.submission.run((key) => this.options.scan(scan.code, key));
        if (typeof result === "string") this.#result = result;
      } catch (error) {
        const message = await errorMessage(error);
        this.#failures.push({ message, scan, canRetry: isOutcomeUnknown(error) });
      }
      this.requestUpdate();
    }
  }

  #dismiss(failure: Failure): void {
    this.#failures = this.#failures.filter((other) => other !== failure);
    this.querySelector("input")?.focus();
    this.requestUpdate();
  }

  override render(): TemplateResult {
    const { label, hint, button = t("scan.submit") } = this.options;
    const count = this.#waiting.length;
    return html`<form class="field" @submit=${(event: SubmitEvent) => this.#submit(event)}>
        <label for=${this.#id}>${label}</label>
        ${hint ? html`<p class="field-hint" id="${this.#id}-hint">${hint}</p>` : nothing}
        <div class="scan-controls">
          <input id=${this.#id} class="input-scan" autocomplete="off" autocapitalize="off" spellcheck="false" enterkeyhint="go"
            aria-describedby=${hint ? `${this.#id}-hint` : nothing} @keydown=${keepGroupSeparator}>
          <button>${button}</button>
          ${camera(t("scan.camera"), (code) => this.#accept(code), CAMERA_FORMATS)}
        </div>
      </form>
      <p role="status" class="scan-result ${count ? "busy" : ""}">${count ? t("scan.waiting", { count }) : this.#result}</p>
      ${this.#failures.map((failure) => this.#failure(failure))}`;
  }

  #failure(failure: Failure): TemplateResult {
    const code = failure.scan?.code ?? "";
    return html`<div class="scan-failure" role="alert">
      <p>${failure.message} <span class="code">${visibleCode(code.slice(0, SHOWN_CODE_CHARS_MAX))}</span></p>
      ${failure.canRetry ? html`<button type="button" class="quiet" @click=${() => this.#accept(code)}>${t("shell.again")}</button>` : nothing}
      <button type="button" class="quiet" @click=${() => this.#dismiss(failure)}>${t("scan.dismiss")}</button>
    </div>`;
  }
}
customElements.define("cs-scan-field", ScanField);

export const scanField = (options: ScanOptions): TemplateResult => html`<cs-scan-field .options=${options}></cs-scan-field>`;
