// What `#/join/CODE` opens: the device gets a wallet from reception's offer, or a copy from the patient's other device.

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
import { protect, type Protection } from "./protect.ts";
import { t } from "./texts.ts";

interface Offered extends Acceptance {
  offer: AccountOffer | DeviceOffer;
  network: { chainId: string; network: string; genesis: string };
  isReplacement: boolean;
}

class Scanned extends Part {
  static override properties = { code: {}, enter: { attribute: false }, channel: { state: true }, offered: { state: true }, problem: { state: true }, error: { state: true } };
  declare code: string;
  declare enter: (home: Home) => Promise<void>;
  declare channel: Channel | undefined;
  declare offered: Offered | undefined;
  /** Why this browser cannot hold a wallet. */
  declare problem: string | undefined;
  declare error: unknown;
  readonly #abort = new AbortController();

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
    const [genesis, stored] = await Promise.all([genesisText(), wallets(), loadSodium()]);
    const session = await Session.open({ nodes: nodeAddress(), genesis });
    this.channel = await joinPairing(session, this.code, this.#abort.signal);
    const offer = await this.channel.receive<AccountOffer | DeviceOffer>();
    const accepted = await acceptOffer(session, offer);
    const isReplacement = stored.some((one) => one.identity === accepted.wallet.identity);
    this.offered = { ...accepted, offer, isReplacement, network: { chainId: session.chainId, network: session.network, genesis } };
  }

  async #save({ offer, wallet, answer, network }: Offered, protection: Protection): Promise<void> {
    const home = await Home.made(wallet, protection, network);
    if (offer.kind === "device") {
      for (const [name, value] of Object.entries(offer.things)) await home.keepThings(name, () => value);
      await home.note({ backup: offer.backup });
    } else {
      await home.note({ awaits: offer.kind, owes: offer.kind === "claim" });
    }
    try {
      await this.channel?.send(answer);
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
    if (this.error) return html`${heading(t("scanned.failed"))}<cs-refusal .error=${this.error}></cs-refusal><p><a href="#/">${t("scanned.start")}</a></p>`;
    if (offered) {
      const { wallet, offer, isReplacement } = offered;
      return html`${heading(t("welcome.hello", { name: wallet.label }))}
        <p class="lead">${t(`scanned.${offer.kind}`)}</p>
        ${offer.kind === "claim" ? html`<p>${t("scanned.claim.effect")}</p>` : nothing}
        ${protect({ owner: wallet, isReplacement, save: (protection) => this.#save(offered, protection) })}`;
    }
    if (channel) return html`${heading(t("scanned.number"))}${spokenNumber(channel.number, 3)}<p class="lead">${t("scanned.number.why")}</p>`;
    return html`${heading(t("scanned.connecting"))}<p class="busy" role="status">${t("shell.loading")}</p>`;
  }
}
customElements.define("cs-scanned", Scanned);
