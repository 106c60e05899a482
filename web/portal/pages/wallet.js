// The wallet of who is logged in: how it is unlocked here, and how it is not lost.

import { html, nothing } from "lit";
import { PASSPHRASE_CHARS_MIN, forget } from "../home.js";
import { t } from "../parts/language.js";
import "../parts/names.js";
import { Page } from "../parts/page.js";
import { sign } from "../parts/sign.js";
import { arePossible } from "../passkeys.js";

class WalletPage extends Page {
  static properties = { words: { state: true }, problem: { state: true } };

  constructor() {
    super();
    /** The 24 words, while they are shown. */
    this.words = "";
    /** @type {any} */
    this.problem = null;
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    this.words = "";
  }

  async load() {
    const { institution } = await this.session.rpc.call("node.status");
    this.hospital = institution;
  }

  async #try(act) {
    this.problem = null;
    try {
      await act();
    } catch (error) {
      this.problem = error;
    }
    this.requestUpdate();
  }

  view() {
    return html`
      <cs-refusal .error=${this.problem}></cs-refusal>
      <h2>${t("wallet.copy")}</h2>
      <p>${t("wallet.copy.why")}</p>
      <div class="buttons">
        <button @click=${() => this.#saveFile()}>${t("wallet.file")}</button>
        <button class="second" aria-expanded=${this.words !== ""} @click=${() => this.#try(async () =>
          (this.words = this.words ? "" : await this.session.wallet.words()))}>${this.words ? t("wallet.words.hide") : t("wallet.words")}</button>
      </div>
      ${this.words ? html`<ol class="words" translate="no" lang="en">${this.words.split(" ").map((word) => html`<li>${word}</li>`)}</ol>` : nothing}

      ${this.home.isKept ? this.#unlocking() : nothing}

      <h2>${t("wallet.about")}</h2>
      <dl>
        <dt>${t("wallet.hospital")}</dt><dd><cs-name .session=${this.session} .id=${this.hospital}></cs-name></dd>
        <dt>${t("wallet.network")}</dt><dd>${this.session.network} <span class="code soft">${this.session.chainId.slice(0, 16)}</span></dd>
        <dt>${t("wallet.id")}</dt><dd class="code">${this.session.identity}</dd>
      </dl>

      ${this.home.isKept ? html`<h2>${t("wallet.forget")}</h2>
        <p>${t("wallet.forget.why")}</p>
        <div class="buttons"><button class="second" @click=${() => this.#forget()}>${t("wallet.forget")}</button></div>` : nothing}`;
  }

  #unlocking() {
    return html`<h2>${t("wallet.unlock")}</h2>
      <p>${this.home.hasPasskey ? t(this.home.hasPassphrase ? "wallet.passkey.there" : "wallet.passkey.only") : arePossible() ? t("wallet.passkey.why") : t("wallet.passkey.cannot")}</p>
      <div class="buttons">
        ${arePossible() && !this.home.hasPasskey ? html`<button class="second" @click=${() => this.#try(() => this.home.addPasskey())}>${t("wallet.passkey")}</button>` : nothing}
        <button class="second" @click=${() => this.#try(() => this.#changePassphrase())}>${this.#passphraseTitle}</button>
      </div>`;
  }

  #passphrase = () => html`<label>${t("welcome.passphrase.new")}
    <input name="passphrase" type="password" autocomplete="new-password" minlength=${PASSPHRASE_CHARS_MIN} required></label>`;

  #saveFile() {
    return sign({ title: t("wallet.file"), button: t("wallet.save"),
      shows: html`<p>${t("wallet.file.why")}</p>${this.#passphrase()}`,
      act: async (given) => {
        const file = await this.home.exported(given.get("passphrase"));
        const url = URL.createObjectURL(new Blob([file]));
        Object.assign(document.createElement("a"), { href: url, download: `${this.session.wallet.label}.wallet` }).click();
        URL.revokeObjectURL(url);
      } });
  }

  get #passphraseTitle() {
    return t(this.home.hasPassphrase ? "wallet.passphrase" : "wallet.passphrase.add");
  }

  #changePassphrase() {
    return sign({ title: this.#passphraseTitle, button: t(this.home.hasPassphrase ? "wallet.change" : "wallet.passphrase.save"), shows: this.#passphrase(),
      act: (given) => this.home.changePassphrase(given.get("passphrase")) });
  }

  async #forget() {
    const done = await sign({ title: t("wallet.forget"), button: t("wallet.forget.yes"), danger: true,
      shows: html`<p>${t("wallet.forget.sure")}</p><label class="check"><input type="checkbox" required> ${t("wallet.forget.have")}</label>`,
      act: () => forget(this.session.identity) });
    if (done) this.dispatchEvent(new CustomEvent("lock", { bubbles: true }));
  }
}
customElements.define("cs-wallet", WalletPage);
