// Asks for what will unlock a new wallet on this device: a passkey, or a passphrase if the passkey cannot derive a key.

import { html, nothing, type TemplateResult } from "lit";
import { uncommon } from "../common-passphrases.ts";
import { PASSPHRASE_CHARS_MIN } from "../home.js";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import { arePossible, make, PrfUnsupported } from "../passkeys.js";
import type { Protection } from "./protection.ts";
import { t } from "./texts.ts";

export interface ProtectOptions {
  owner: { identity: string; label: string };
  /** Whether this device already stores a wallet for the account, which the user must agree to replace. */
  isReplacement?: boolean;
  save: (protection: Protection) => Promise<void>;
}

class Protect extends Part {
  static override properties = { options: { attribute: false }, method: { state: true }, isBusy: { state: true }, error: { state: true } };
  declare options: ProtectOptions;
  declare method: "passkey" | "passphrase" | "required";
  declare isBusy: boolean | undefined;
  declare error: unknown;

  constructor() {
    super();
    this.method = arePossible() ? "passkey" : "required";
  }

  async #submit(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    if (this.isBusy) return;
    const passphrase = String(new FormData(event.target as HTMLFormElement).get("passphrase"));
    [this.isBusy, this.error] = [true, null];
    try {
      await this.options.save(this.method === "passkey" ? await make(this.options.owner) : uncommon(passphrase));
    } catch (error) {
      if (error instanceof PrfUnsupported) void this.#use("required");
      else this.error = error;
    }
    this.isBusy = false;
  }

  async #use(method: "passphrase" | "required"): Promise<void> {
    [this.method, this.error] = [method, null];
    await this.updateComplete;
    this.querySelector<HTMLElement>("[name=passphrase]")?.focus();
  }

  override render(): TemplateResult {
    const isPasskey = this.method === "passkey";
    return html`<form @submit=${(event: SubmitEvent) => this.#submit(event)}>
        ${isPasskey ? html`<p>${t("protect.passkey.why")}</p>` : this.#passphrase()}
        ${this.options.isReplacement ? html`<label class="check"><input type="checkbox" required> ${t("protect.replace")}</label>` : nothing}
        <div class="buttons">
          <button aria-disabled=${Boolean(this.isBusy)}>${t(this.isBusy ? "shell.working" : isPasskey ? "protect.passkey" : "welcome.on")}</button>
          ${isPasskey ? html`<button type="button" class="link" @click=${() => this.#use("passphrase")}>${t("protect.instead")}</button>` : nothing}
        </div>
      </form>
      <cs-refusal .error=${this.error}></cs-refusal>`;
  }

  #passphrase(): TemplateResult {
    return html`${this.method === "required" ? html`<p class="told" role="status">${t("protect.required")}</p>` : nothing}
      <input hidden autocomplete="username" .value=${this.options.owner.label}>
      <label>${t("welcome.passphrase.new")}
        <input name="passphrase" type="password" autocomplete="new-password" minlength=${PASSPHRASE_CHARS_MIN} required aria-describedby="protect-hint"></label>
      <p class="hint" id="protect-hint">${t("welcome.passphrase.hint")}</p>`;
  }
}
customElements.define("cs-protect", Protect);

export const protect = (options: ProtectOptions): TemplateResult => html`<cs-protect .options=${options}></cs-protect>`;
