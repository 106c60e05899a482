// Adds another device, which gets a copy of the wallet by scanning a code, and removes a lost device.

import { html, nothing } from "lit";
import type { Channel } from "../../client/pairing.ts";
import { successCallout } from "../parts/callout.ts";
import { Page } from "../parts/page.js";
import { sign } from "../parts/sign.js";
import { pairingHost } from "./host.ts";
import { replaceKeys } from "./new-keys.ts";
import { deviceOffer } from "./offers.ts";
import { GRANTS_CHANGED } from "./recoveries.ts";
import { t } from "./texts.ts";

class DevicePage extends Page {
  static override properties = { step: { state: true } };
  declare step: "pairing" | "added" | "removed" | "partlyRemoved" | undefined;

  async #exchange(channel: Channel): Promise<void> {
    await channel.send(await deviceOffer(this.home));
    await channel.receive();
    this.step = "added";
  }

  async #removeLostDevice(): Promise<void> {
    const shows = html`<ul>${["keys", "devices", "sharing"].map((effect) => html`<li>${t(`device.remove.${effect}`)}</li>`)}</ul>`;
    let isComplete = false;
    const act = async (): Promise<void> => void (isComplete = await replaceKeys(this.session, this.home));
    if (!(await sign({ title: t("device.remove"), button: t("device.remove.yes"), danger: true, shows, act }))) return;
    this.step = isComplete ? "removed" : "partlyRemoved";
    document.dispatchEvent(new Event(GRANTS_CHANGED));
  }

  override view(): unknown {
    if (this.step === "pairing") {
      return pairingHost("device", { session: this.session, route: "join", instruction: t("device.scan"), numberHint: t("device.numberHint"),
        waiting: t("device.waiting"), exchange: (channel) => this.#exchange(channel) });
    }
    return html`${this.step === "partlyRemoved" ? html`<p class="inset-text" role="alert">${t("device.removed")} ${t("device.linkedRemain")}</p>`
        : successCallout(this.step && t(`device.${this.step}`))}
      <p>${t("device.why")}</p>
      <p>${t("device.warning")}</p>
      <div class="buttons"><button @click=${() => (this.step = "pairing")}>${t("device.add")}</button></div>
      ${this.home.isKept ? html`<h2>${t("device.lost")}</h2>
        <p>${t("device.lost.why")}</p>
        <div class="buttons"><button class="second" @click=${() => this.#removeLostDevice()}>${t("device.remove")}</button></div>` : nothing}`;
  }
}
customElements.define("cs-add-device", DevicePage);
