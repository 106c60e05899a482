// What a link opens (`#/open/TOKEN`), for somebody who has a passcode and no wallet: until when, and then the records as the
// patient's own page shows them. All of it is in memory alone: it is gone with the tab, and as soon as the link is over.

import { html, nothing } from "lit";
import { linkAt, openLink } from "../client/guests.js";
import { Session } from "../client/session.js";
import { loadSodium } from "../client/sodium.js";
import { Home } from "./home.js";
import { unfit } from "./parts/browser.js";
import { t } from "./parts/language.js";
import { genesisText, nodeAddress } from "./parts/node.js";
import { Part } from "./parts/part.js";
import "./parts/refusal.js";
import { savePage } from "./chart/saved-page.ts";
import "./chart/view.ts";
import { walletSource } from "./records/wallet-source.ts";

/** So often the page looks whether the link still stands. */
const LOOK_EVERY_MS = 10_000;

class Open extends Part {
  static properties = { token: {}, link: { state: true }, shared: { state: true }, busy: { state: true }, refusal: { state: true } };

  /** Of nobody, until the passcode opens a guest's wallet. @type {Session | null} */
  #session = null;
  #genesis = "";
  #timer = 0;

  constructor() {
    super();
    this.token = "";
    /** What the network says of the link. @type {Awaited<ReturnType<typeof linkAt>> | null} */
    this.link = null;
    /** What the passcode opened, as a page of records takes it. @type {any} */
    this.shared = null;
    /** Why the page cannot work here. */
    this.unfit = "";
    this.busy = false;
    /** @type {any} */
    this.refusal = null;
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    clearTimeout(this.#timer);
  }

  /** Forget what was opened: the passcode opens it again. */
  async close() {
    if (!this.shared) return;
    [this.shared, this.refusal] = [null, null];
    await this.#settled();
  }

  updated(changed) {
    if (changed.has("token")) this.#try(() => this.#begin());
  }

  async #begin() {
    [this.link, this.shared, this.unfit] = [null, null, await unfit()];
    if (this.unfit) return;
    await loadSodium();
    this.#genesis = await genesisText();
    this.#session = await Session.open({ nodes: nodeAddress(), genesis: this.#genesis });
    await this.#look();
  }

  // Whoever reads is told when the link ends. A node that is silent for a moment ends nothing.
  async #look() {
    clearTimeout(this.#timer);
    const { token } = this;
    try {
      const link = await linkAt(this.shared?.session ?? this.#session, token);
      if (token !== this.token) return;
      this.link = link;
    } catch (error) {
      if (!this.link) throw error;
    }
    if (this.link.standing !== "active") await this.close();
    else if (this.isConnected) this.#timer = setTimeout(() => this.#look(), LOOK_EVERY_MS);
  }

  async #try(act) {
    [this.busy, this.refusal] = [true, null];
    try {
      await act();
    } catch (error) {
      this.refusal = error;
    }
    this.busy = false;
    await this.#settled();
  }

  // Where to go on, by keyboard and for who hears the page.
  async #settled() {
    await this.updateComplete;
    /** @type {HTMLInputElement | null} */
    const asked = this.querySelector("[autofocus]");
    asked?.select(); // a wrong passcode is typed over
    (asked ?? this.querySelector("h1"))?.focus();
  }

  #open(event) {
    event.preventDefault();
    const passcode = String(new FormData(event.target).get("passcode"));
    return this.#try(async () => {
      const { session, classes, ...said } = await openLink(this.#session, this.token, passcode);
      const { chainId, network } = session;
      const { forWorker } = await Home.ofGuest(session.wallet, { chainId, network, genesis: this.#genesis });
      this.shared = { ...said, session, home: { forWorker: { ...forWorker, shared: classes } } };
    });
  }

  render() {
    if (this.shared) return this.#records();
    return html`<section class="welcome">${this.#before()}</section>`;
  }

  #before() {
    if (this.unfit) return html`<h1 tabindex="-1">${t(`welcome.${this.unfit}`)}</h1><p class="lead">${t(`welcome.${this.unfit}.why`)}</p>`;
    if (!this.link) {
      return this.refusal ? html`<h1 tabindex="-1">${t("open.not")}</h1>
        <cs-refusal .error=${this.refusal} .retry=${() => this.#try(() => this.#begin())}></cs-refusal>`
        : html`<p class="busy" role="status">${t("shell.loading")}</p>`;
    }
    const { standing, until } = this.link;
    if (standing !== "active") {
      return html`<h1 tabindex="-1">${t("open.over")}</h1><p class="lead">${t(`open.over.${standing}`, { date: new Date(until) })}</p>`;
    }
    // The passcode may be empty: a program made a link without one.
    return html`<h1 tabindex="-1">${t("open.title")}</h1>
      <p class="lead">${t("open.lead", { date: new Date(until) })}</p>
      <form @submit=${(event) => this.#open(event)}>
        <label>${t("open.passcode")}<input class="passcode" name="passcode" inputmode="numeric" autocomplete="off" maxlength="100" autofocus></label>
        <cs-refusal .error=${this.refusal}></cs-refusal>
        <div class="buttons"><button ?disabled=${this.busy}>${this.busy ? t("shell.working") : t("open.open")}</button></div>
      </form>`;
  }

  #records() {
    const { name, label } = this.shared;
    const source = walletSource(this.shared);
    const title = t("open.records", { name });
    const actions = html`<button class="quiet" ?disabled=${this.busy} @click=${() => this.#save(title)}>${t("open.save")}</button>
      <button class="quiet" @click=${() => this.close()}>${t("open.close")}</button>`;
    return html`<header class="title"><h1 tabindex="-1">${title}</h1>
        <p class="lead">${t("open.records.lead", { name, label, date: new Date(this.link.until) })}</p></header>
      <cs-chart-view .source=${source} .known=${{ name }} .additions=${{ actions }}></cs-chart-view>`;
  }

  async #save(title) {
    const { shared } = this;
    const source = walletSource(shared);
    this.busy = true;
    await source.whenLoaded();
    this.busy = false;
    if (this.shared === shared) await savePage(source, "shared-records", { title, withSensitive: true });
  }
}
customElements.define("cs-open", Open);
