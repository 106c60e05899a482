// Adds another device, which gets a copy of the wallet by scanning a code.

import { html } from "lit";
import type { Channel } from "../../client/pairing.ts";
import { Page } from "../parts/page.js";
import { pairingHost } from "./host.ts";
import { deviceOffer } from "./offers.ts";
import { t } from "./texts.ts";

class DevicePage extends Page {
  static override properties = { step: { state: true } };
  declare step: "pairing" | "added" | undefined;

  async #exchange(channel: Channel): Promise<void> {
    await channel.send(await deviceOffer(this.home));
    await channel.receive();
    this.step = "added";
  }

  override view(): unknown {
    if (this.step === "pairing") {
      return pairingHost("device", { session: this.session, route: "join", instruction: t("device.scan"), numberHint: t("device.numberHint"),
        waiting: t("device.waiting"), exchange: (channel) => this.#exchange(channel) });
    }
    return html`<div role="status">${this.step === "added" ? html`<p class="success-banner">${t("device.added")}</p>` : ""}</div>
      <p>${t("device.why")}</p>
      <p>${t("device.warning")}</p>
      <div class="buttons"><button @click=${() => (this.step = "pairing")}>${t("device.add")}</button></div>`;
  }
}
customElements.define("cs-add-device", DevicePage);
