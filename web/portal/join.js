// Somebody with a wallet whom no hospital has taken in yet: what to show at the reception, and what follows by itself.

import { html } from "lit";
import { deliverShares, enrolment, openCompartments } from "../client/enrolment.js";
import { t } from "./parts/language.js";
import { Part } from "./parts/part.js";
import { qr } from "./parts/qr.js";
import "./parts/refusal.js";

const LOOK_EVERY_MS = 2_000;

class Join extends Part {
  static properties = {
    session: { attribute: false }, home: { attribute: false }, hospital: { state: true }, step: { state: true },
    refusal: { state: true },
  };

  #timer = 0;

  constructor() {
    super();
    /** @type {import("../client/session.js").Session} */
    this.session = null;
    /** @type {import("./home.js").Home} */
    this.home = null;
    /** @type {{institution: string, name: string} | null} */
    this.hospital = null;
    this.step = "waiting";
    /** @type {any} */
    this.refusal = null;
  }

  connectedCallback() {
    super.connectedCallback();
    this.#begin();
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    clearTimeout(this.#timer);
  }

  async #begin() {
    this.refusal = null;
    try {
      this.hospital ??= await this.session.rpc.call("node.status");
      if ((await this.session.state("identity", this.session.identity)) === null) {
        this.#timer = setTimeout(() => this.#begin(), LOOK_EVERY_MS);
        return;
      }
      this.step = "opening";
      // In one tab alone: two would make two sets of secrets, and the patient needs the one that is published.
      await navigator.locks.request(`joining ${this.session.identity}`, () => this.#open());
      this.dispatchEvent(new CustomEvent("joined"));
    } catch (error) {
      this.refusal = error;
    }
  }

  // Hospitals that are away get their shares of the keys at a later login (`handOut`).
  async #open() {
    const custodian = this.hospital.institution;
    try {
      await this.home.owing(true);
      await openCompartments(this.session, { custodian, save: (wallet) => this.home.save(wallet) });
      await this.home.owing(false);
    } catch (error) {
      const isOpen = error.code === "rpc.unreachable" && (await this.session.state("patient", this.session.identity));
      if (!isOpen) throw error;
    }
  }

  render() {
    if (this.refusal) return html`<cs-refusal .error=${this.refusal} .retry=${() => this.#begin()}></cs-refusal>`;
    if (!this.hospital) return html`<p class="busy" role="status">${t("shell.loading")}</p>`;
    if (this.step === "opening") return html`<p class="busy" role="status">${t("join.opening")}</p>`;
    const code = JSON.stringify(enrolment(this.session.wallet, this.session.chainId, this.hospital.institution));
    return html`<section class="welcome">
      <h1 tabindex="-1">${t("join.title", { hospital: this.hospital.name })}</h1>
      <p class="lead">${t("join.lead")}</p>
      <div class="shown">${qr(code, t("join.code"))}</div>
      <details><summary>${t("join.text")}</summary>
        <label>${t("join.code")}<textarea class="code" readonly rows="6" @focus=${(event) => event.target.select()} .value=${code}></textarea></label>
      </details>
      <p class="soft" role="status">${t("join.waiting")}</p>
    </section>`;
  }
}
/**
 * Hand out what hospitals did not get when the patient joined. @param {import("../client/session.js").Session} session
 * @param {import("./home.js").Home} home
 */
export async function handOut(session, home) {
  if (!home.kept.owes) return;
  await deliverShares(session);
  await home.owing(false);
}

customElements.define("cs-join", Join);
