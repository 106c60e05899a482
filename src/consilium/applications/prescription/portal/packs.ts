// The packs that the pharmacist scans before dispensing. The server verifies them, and sells them in the same transaction as the dispensing.

import { html, nothing, type TemplateResult } from "lit";
import { running } from "consilium-web/portal/areas.js";
import type { Session } from "consilium-web/client/session.js";
import { errorMessage, InputError } from "consilium-web/portal/parts/submission.ts";
import { t } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import { scanField } from "consilium-web/portal/parts/scan-field.ts";
import { fromScanner, visibleCode } from "consilium-web/portal/parts/scanner-keys.ts";

/** A GS1 code contains application identifier 01 with a GTIN: as scanned, as printed, or in a Digital Link. */
export const isPackCode = (text: string): boolean => /01[)/]?\d{14}/.test(text);

/** The linear barcode of a pack without a serial number: a GTIN of 8, 12, 13 or 14 digits. */
const PRODUCT_CODE = /^(?:\][A-Z]\d)?(?:\d{8}|\d{12,14})$/;

interface Description {
  product: string;
  is_serialised: boolean;
}

/** A scanned pack. Its label is the product's name, or the reason why it cannot be dispensed, once the server has answered. */
interface Pack {
  code: string;
  label?: string;
  isSerialised?: boolean;
}

class PackList extends Part {
  static override properties = { session: { attribute: false }, act: { attribute: false }, packs: { state: true }, isAvailable: { state: true } };
  declare session: Session;
  declare act: (name: "pack", request: { code: string }) => Promise<Description>;
  declare packs: Pack[];
  /** Whether the network runs the supply application. */
  declare isAvailable: boolean | undefined;

  constructor() {
    super();
    this.packs = [];
  }

  override async connectedCallback(): Promise<void> {
    super.connectedCallback();
    // If the lookup fails, the field appears, and the server decides.
    this.isAvailable = await running(this.session).then((names) => names.has("supply"), () => true);
  }

  /** Returns the codes to dispense. A code that was typed but not yet added counts too, so that its pack is not left unverified. */
  allCodes(): string[] {
    const typed = fromScanner(this.querySelector("input")?.value.trim() ?? "");
    return [...this.packs.map((pack) => pack.code), ...(typed ? [typed] : [])];
  }

  /** Adds a code that the scanner typed into another field. */
  take(code: string): void {
    const input = this.querySelector("input");
    if (!input) return;
    input.value = code;
    input.form?.requestSubmit();
  }

  /** Lists the pack immediately, so that a quick click on "Give" cannot leave it out. */
  #add(code: string): string {
    if (!isPackCode(code) && !PRODUCT_CODE.test(code)) throw new InputError(t("fill.pack.unreadable"));
    const earlier = this.packs.find((pack) => pack.code === code);
    if (!earlier?.isSerialised) {
      const pack = { code };
      this.packs = [...this.packs, pack];
      void this.#describe(pack);
    }
    return t("fill.pack.count", { count: this.packs.length });
  }

  async #describe(pack: Pack): Promise<void> {
    try {
      const { product, is_serialised: isSerialised } = await this.act("pack", { code: pack.code });
      Object.assign(pack, { label: product, isSerialised });
    } catch (error) {
      pack.label = await errorMessage(error);
    }
    this.packs = this.packs.filter((one) => !one.isSerialised || one === this.packs.find((other) => other.code === one.code));
  }

  #remove(pack: Pack): void {
    this.packs = this.packs.filter((other) => other !== pack);
    this.querySelector("input")?.focus();
  }

  override render(): TemplateResult | typeof nothing {
    if (!this.isAvailable) return nothing;
    return html`${scanField({ label: t("fill.pack"), hint: t("fill.pack.hint"), button: t("fill.pack.add"), scan: (code) => this.#add(code) })}
      ${this.packs.length ? html`<ul class="rows">${this.packs.map((pack) => html`<li class="act">
        <p><strong>${pack.label ?? ""}</strong><br><span class="code">${visibleCode(pack.code)}</span></p>
        <button class="quiet" @click=${() => this.#remove(pack)}>${t("fill.pack.remove")}<span class="hidden"> ${visibleCode(pack.code)}</span></button></li>`)}</ul>` : nothing}`;
  }
}
customElements.define("cs-pack-list", PackList);
