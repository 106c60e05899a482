// Somebody's own key, which their licence is bound to: from this browser, or from a file that they bring along. It is opened
// for one act, and forgotten with the page.
//
//   html`<cs-own-key .session=${this.session} .button=${t("glass.sign")} .act=${(wallet) => this.#sign(wallet)}></cs-own-key>`

import { html, nothing } from "lit";
import { Refused } from "../../client/refused.js";
import { demoWallet } from "../demo/link.ts";
import { Home, fromFile, wallets } from "../home.js";
import { t } from "./language.js";
import { Part } from "./part.js";
import "./refusal.js";

class OwnKey extends Part {
  static properties = {
    session: { attribute: false }, button: { attribute: false }, act: { attribute: false }, mayStay: { attribute: false },
    acceptsRevoked: { attribute: false },
    demo: { state: true }, known: { state: true }, chosen: { state: true }, busy: { state: true }, refusal: { state: true },
  };

  constructor() {
    super();
    /** @type {import("../../client/session.js").Session} */
    this.session = null;
    this.button = "";
    /** What the key is for. @type {(wallet: import("../../client/wallet.js").Wallet) => Promise<unknown>} */
    this.act = async () => {};
    /** Whether it is their own device, which may keep the key for the next time. */
    this.mayStay = false;
    /** Whether a revoked key is accepted, because the act only derives a key that it created earlier. */
    this.acceptsRevoked = false;
    /** @type {import("../home.js").Kept[] | null} */
    this.known = null;
    /** @type {import("../home.js").Kept | null} */
    this.chosen = null;
    /** The fictional staff member's key, if a demo link opened this tab. @type {import("../../client/wallet.js").Wallet | null} */
    this.demo = null;
    this.busy = false;
    /** @type {any} */
    this.refusal = null;
  }

  async connectedCallback() {
    super.connectedCallback();
    const here = await wallets().catch(() => []); // a private window keeps none
    this.demo = await demoWallet(this.session);
    this.known = here.filter((one) => one.chainId === this.session.chainId);
    this.chosen = this.known[0] ?? null;
  }

  async #try(event, open) {
    event.preventDefault();
    [this.busy, this.refusal] = [true, null];
    try {
      await this.act(await this.#theirs(await open()));
    } catch (error) {
      this.refusal = error;
    }
    this.busy = false;
  }

  // A key may speak for an identity that was founded with another one.
  async #theirs(wallet) {
    const entry = await this.session.state("key", wallet.signingKey);
    if (!entry || (entry.revoked_ms && !this.acceptsRevoked)) throw new Refused("identity.key_not_authorised", wallet.signingKey);
    return wallet.speakingFor(entry.identity);
  }

  async #brought(given) {
    const passphrase = given.get("passphrase");
    const wallet = await fromFile(given.get("file"), passphrase);
    if (given.get("stay")) {
      const { chainId, network } = this.session;
      const { genesisText } = await import("./node.js");
      await Home.made(wallet, passphrase, { chainId, network, genesis: await genesisText() });
    }
    return wallet;
  }

  render() {
    if (!this.known) return nothing;
    return html`${this.demo ? this.#demoKey() : this.chosen ? this.#here(this.chosen) : this.#file()}<cs-refusal .error=${this.refusal}></cs-refusal>`;
  }

  #demoKey() {
    return html`<form @submit=${(event) => this.#try(event, async () => this.demo)}>
      <p class="soft">${t("key.demo", { name: this.demo.label })}</p>${this.#buttons()}</form>`;
  }

  /** @param {import("../home.js").Kept} kept */
  #here(kept) {
    const hasPasskey = kept.locks.some((one) => one.kind === "passkey");
    return html`<form @submit=${(event) => this.#try(event, async () => (await Home.unlocked(kept, new FormData(event.target).get("passphrase").toString())).wallet)}>
      ${this.known.length > 1 ? html`<label>${t("key.whose")}
        <select @change=${(event) => (this.chosen = this.known[event.target.selectedIndex])}>
          ${this.known.map((one) => html`<option ?selected=${one === kept}>${one.label}</option>`)}</select></label>` : nothing}
      <input hidden autocomplete="username" .value=${kept.label}>
      <label>${t("key.passphrase", { name: kept.label })}<input name="passphrase" type="password" autocomplete="current-password" required></label>
      ${this.#buttons(hasPasskey && html`<button type="button" class="second" ?disabled=${this.busy}
        @click=${(event) => this.#try(event, async () => (await Home.unlockedByPasskey(kept)).wallet)}>${t("welcome.passkey")}</button>`)}
    </form>
    <p><button class="link" @click=${() => (this.chosen = null)}>${t("key.other")}</button></p>`;
  }

  #file() {
    return html`<form @submit=${(event) => this.#try(event, () => this.#brought(new FormData(event.target)))}>
      <label>${t("key.file")}<input name="file" type="file" required></label>
      <label>${t("key.file.passphrase")}<input name="passphrase" type="password" autocomplete="off" required></label>
      ${this.mayStay ? html`<label class="check"><input name="stay" type="checkbox"> ${t("key.stay")}</label>` : nothing}
      ${this.#buttons()}
    </form>`;
  }

  #buttons(other = null) {
    return html`<div class="buttons"><button ?disabled=${this.busy}>${this.busy ? t("shell.working") : this.button}</button>${other || nothing}</div>`;
  }
}
customElements.define("cs-own-key", OwnKey);
