// Shows a code for another device to scan, checks the number that the device then displays, and runs an exchange with it.

import { html, type TemplateResult } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { type Channel, hostPairing } from "../../client/pairing.ts";
import { Refused } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { form, InputError } from "../parts/form.ts";
import { nodeAddress } from "../parts/node.js";
import { Part } from "../parts/part.js";
import { qr } from "../parts/qr.js";
import "../parts/refusal.js";
import { t } from "./texts.ts";

const ATTEMPTS_MAX = 3;

export interface PairingOptions {
  session: Session;
  /** The page that the code opens. */
  route: "join" | "guardian";
  /** Says who scans the code. */
  instruction: string;
  /** Says where the number appears. */
  numberHint: string;
  /** Says what to wait for during the exchange. */
  waiting: string;
  exchange: (channel: Channel) => Promise<void>;
}

class PairingHost extends Part {
  static override properties = { options: { attribute: false }, link: { state: true }, channel: { state: true }, isConfirmed: { state: true }, error: { state: true } };
  declare options: PairingOptions;
  declare link: string;
  declare channel: Channel | null;
  declare isConfirmed: boolean;
  declare error: unknown;
  #abort = new AbortController();
  #attempts = 0;

  override connectedCallback(): void {
    super.connectedCallback();
    void this.#start();
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    this.#abort.abort();
  }

  async #start(): Promise<void> {
    this.#abort.abort();
    this.#abort = new AbortController();
    [this.link, this.channel, this.isConfirmed, this.error, this.#attempts] = ["", null, false, null, 0];
    const { session, route } = this.options;
    await this.#guard(async (signal) => {
      const channel = await hostPairing(session, signal, (code) => (this.link = `${nodeAddress()}/#/${route}/${code}`));
      signal.throwIfAborted();
      this.channel = channel;
      await this.updateComplete;
      requestAnimationFrame(() => this.querySelector("input")?.focus());
    });
  }

  async #guard(step: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const { signal } = this.#abort;
    try {
      await step(signal);
    } catch (error) {
      if (!signal.aborted) this.error = error;
    }
  }

  #confirm(channel: Channel, typed: string): void {
    if (typed.replace(/\D/g, "") === channel.number) {
      this.isConfirmed = true;
      void this.#guard(() => this.options.exchange(channel));
    } else if (++this.#attempts < ATTEMPTS_MAX) {
      throw new InputError(t("pairing.wrongNumber"), "number");
    } else {
      this.error = new Refused("portal.pairing_wrong_number");
    }
  }

  override render(): TemplateResult {
    const { channel, options } = this;
    const restart = html`<button type="button" class="second" @click=${() => this.#start()}>${t("pairing.newCode")}</button>`;
    if (this.error) return html`<cs-refusal .error=${this.error}></cs-refusal><div class="buttons">${restart}</div>`;
    if (this.isConfirmed) return html`<p class="told" role="status">${options.waiting}</p><div class="buttons">${restart}</div>`;
    if (channel) {
      return html`${form({
        button: t("pairing.confirm"),
        fields: [{ name: "number", label: t("pairing.number"), hint: options.numberHint, maxLength: 12 }],
        submit: async (values) => this.#confirm(channel, values.text("number")),
        secondary: restart,
      })}`;
    }
    if (!this.link) return html`<p class="busy" role="status">${t("shell.loading")}</p>`;
    return html`<p>${options.instruction}</p>
      <div class="shown">${qr(this.link, t("pairing.code"))}</div>
      <p class="soft">${t("pairing.expires")}</p>
      <details><summary>${t("pairing.noCamera")}</summary>
        <label>${t("pairing.link")}<textarea class="code" readonly rows="3" .value=${this.link}
          @focus=${(event: Event) => (event.target as HTMLTextAreaElement).select()}></textarea></label>
      </details>`;
  }
}
customElements.define("cs-pairing-host", PairingHost);

/** Renders a pairing. Another `id` starts a new one. */
export const pairingHost = (id: string, options: PairingOptions): unknown => keyed(id, html`<cs-pairing-host .options=${options}></cs-pairing-host>`);

/** Renders the number that the scanning device displays, in groups that are easy to read out. */
export const spokenNumber = (digits: string, groupSize: number): TemplateResult =>
  html`<p class="spoken-number" translate="no">${digits.replace(new RegExp(`(.{${groupSize}})(?=.)`, "g"), "$1 ")}</p>`;
