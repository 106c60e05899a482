// What `#/join/CODE` opens: the device gets a wallet from reception's offer, or a copy from the patient's other device.
// At home, an invitation or a login takes the place of reception (from-home.ts).

import { html, nothing, type TemplateResult } from "lit";
import { type Channel, joinPairing } from "../../client/pairing.ts";
import { Session } from "../../client/session.js";
import { loadSodium } from "../../client/sodium.js";
import { Home, wallets } from "../home.js";
import { unfit } from "../parts/browser.js";
import { genesisText, nodeAddress } from "../parts/node.js";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import { spokenNumber } from "./host.ts";
import { type Acceptance, acceptOffer, type AccountOffer, type DeviceOffer } from "./offers.ts";
import { protect } from "./protect.ts";
import type { Protection } from "./protection.ts";
import { t } from "./texts.ts";

const FROM_HOME = /^(?:invitation-|login-|(?:login|confirm)$)/;

interface Offered extends Acceptance {
  offer: AccountOffer | DeviceOffer;
  network: { chainId: string; network: string; genesis: string };
  isReplacement: boolean;
  send: (answer: object) => Promise<void>;
}

class Scanned extends Part {
  static override properties = { code: {}, enter: { attribute: false }, channel: { state: true }, isFromHome: { state: true }, offered: { state: true }, problem: { state: true }, error: { state: true } };
  declare code: string;
  declare enter: (home: Home) => Promise<void>;
  declare channel: Channel | undefined;
  declare isFromHome: boolean | undefined;
  declare offered: Offered | undefined;
  /** Why this browser cannot hold a wallet. */
  declare problem: string | undefined;
  declare error: unknown;
  readonly #abort = new AbortController();
  #genesis = "";
  #session!: Session;

  override connectedCallback(): void {
    super.connectedCallback();
    this.#connect().catch((error) => (this.error = this.#abort.signal.aborted ? null : error));
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    this.#abort.abort();
  }

  async #connect(): Promise<void> {
    this.problem = await unfit();
    if (this.problem) return;
    [this.#genesis] = await Promise.all([genesisText(), loadSodium()]);
    this.#session = await Session.open({ nodes: nodeAddress(), genesis: this.#genesis });
    if (FROM_HOME.test(this.code)) {
      await import("./from-home.ts");
      this.isFromHome = true;
    } else {
      const channel = (this.channel = await joinPairing(this.#session, this.code, this.#abort.signal));
      await this.#accept(await channel.receive<AccountOffer | DeviceOffer>(), (answer) => channel.send(answer));
    }
  }

  readonly #accept = async (offer: Offered["offer"], send: Offered["send"]): Promise<void> => {
    const session = this.#session;
    const [accepted, stored] = await Promise.all([acceptOffer(session, offer), wallets()]);
    const isReplacement = stored.some(({ identity }) => identity === accepted.wallet.identity);
    this.offered = { ...accepted, offer, send, isReplacement, network: { chainId: session.chainId, network: session.network, genesis: this.#genesis } };
  };

  async #save({ offer, wallet, answer, send, network }: Offered, protection: Protection): Promise<void> {
    const home = await Home.made(wallet, protection, network);
    if (offer.kind === "device") {
      for (const [name, value] of Object.entries(offer.things)) await home.keepThings(name, () => value);
      await home.note({ backup: offer.backup });
    } else {
      await home.note({ awaits: offer.kind, owes: offer.kind === "claim" });
    }
    try {
      await send(answer);
      home.mayBackUp = true;
      await this.enter(home);
    } catch (error) {
      this.error = error; // Another attempt would replace a wallet whose key reception may already have.
    }
  }

  override updated(changed: Map<string, unknown>): void {
    if (["channel", "offered", "error"].some((name) => changed.has(name))) this.querySelector<HTMLElement>("h1")?.focus();
  }

  override render(): TemplateResult {
    return html`<section class="welcome">${this.#step()}</section>`;
  }

  #step(): TemplateResult {
    const { channel, offered, problem } = this;
    const heading = (text: string): TemplateResult => html`<h1 tabindex="-1">${text}</h1>`;
    if (problem) return html`${heading(t(`welcome.${problem}`))}<p class="lead">${t(`welcome.${problem}.why`)}</p>`;
    if (this.error) return html`${heading(t(this.isFromHome ? "fromHome.failed" : "scanned.failed"))}<cs-refusal .error=${this.error}></cs-refusal><p><a href="#/">${t("scanned.start")}</a></p>`;
    if (offered) {
      const { wallet, offer, isReplacement } = offered;
      return html`${heading(t("welcome.hello", { name: wallet.label }))}
        <p class="lead">${t(this.isFromHome ? "scanned.fromHome" : `scanned.${offer.kind}`)}</p>
        ${offer.kind === "claim" ? html`<p>${t("scanned.claim.effect")}</p>` : nothing}
        ${protect({ owner: wallet, isReplacement, save: (protection) => this.#save(offered, protection) })}`;
    }
    if (this.isFromHome) return html`<cs-from-home code=${this.code} .accept=${this.#accept}></cs-from-home>`;
    if (channel) return html`${heading(t("scanned.number"))}${spokenNumber(channel.number, 3)}<p class="lead">${t("scanned.number.why")}</p>`;
    return html`${heading(t("scanned.connecting"))}<p class="busy" role="status">${t("shell.loading")}</p>`;
  }
}
customElements.define("cs-scanned", Scanned);
