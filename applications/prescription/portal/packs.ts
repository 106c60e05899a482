// The packs that the pharmacist scans before dispensing. The server verifies them, and sells them in the same transaction as the dispensing.

import { html, nothing, type TemplateResult } from "lit";
import { running } from "consilium-web/portal/areas.js";
import type { Session } from "consilium-web/client/session.js";
import { InputError } from "consilium-web/portal/parts/submission.ts";
import { t } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import { scanField } from "consilium-web/portal/parts/scan-field.ts";
import { fromScanner, visibleCode } from "consilium-web/portal/parts/scanner-keys.ts";

/** A GS1 code contains application identifier 01 with a GTIN: as scanned, as printed, or in a Digital Link. */
export const isPackCode = (text: string): boolean => /01[)/]?\d{14}/.test(text);

class PackList extends Part {
  static override properties = { session: { attribute: false }, codes: { state: true }, isAvailable: { state: true } };
  declare session: Session;
  declare codes: string[];
  /** Whether the network runs the supply application. */
  declare isAvailable: boolean | undefined;

  constructor() {
    super();
    this.codes = [];
  }

  override async connectedCallback(): Promise<void> {
    super.connectedCallback();
    // If the lookup fails, the field appears, and the server decides.
    this.isAvailable = await running(this.session).then((names) => names.has("supply"), () => true);
  }

  /** Returns the codes to dispense. A code that was typed but not yet added counts too, so that its pack is not left unverified. */
  allCodes(): string[] {
    const typed = fromScanner(this.querySelector("input")?.value.trim() ?? "");
    return typed && !this.codes.includes(typed) ? [...this.codes, typed] : this.codes;
  }

  #add(code: string): string {
    if (!isPackCode(code)) throw new InputError(t("fill.pack.unreadable"));
    if (!this.codes.includes(code)) this.codes = [...this.codes, code];
    return t("fill.pack.count", { count: this.codes.length });
  }

  #remove(code: string): void {
    this.codes = this.codes.filter((other) => other !== code);
    this.querySelector("input")?.focus();
  }

  override render(): TemplateResult | typeof nothing {
    if (!this.isAvailable) return nothing;
    return html`${scanField({ label: t("fill.pack"), hint: t("fill.pack.hint"), button: t("fill.pack.add"), scan: (code) => this.#add(code) })}
      ${this.codes.length ? html`<ul class="rows">${this.codes.map((code) => html`<li class="act"><p class="code">${visibleCode(code)}</p>
        <button class="quiet" @click=${() => this.#remove(code)}>${t("fill.pack.remove")}<span class="hidden"> ${visibleCode(code)}</span></button></li>`)}</ul>` : nothing}`;
  }
}
customElements.define("cs-pack-list", PackList);
