// *Letters to your doctors*: the patient releases one withheld letter to its addressee, and revokes that release.

import { html, nothing } from "lit";
import { revoke } from "../../client/consents.js";
import { Refused } from "../../client/refused.js";
import { describeResource } from "../../clinical/index.ts";
import { loadNames, sourceName } from "../chart/source-names.ts";
import { signWithReceipt } from "../pages/sharing-receipt.ts";
import { locale } from "../parts/language.js";
import { Page } from "../parts/page.js";
import { sign } from "../parts/sign.js";
import { SourceController } from "../records/controller.ts";
import { walletSource } from "../records/wallet-source.ts";
import { lettersOf, type PatientLetter, release, type Releases, releasesOf } from "./releases.ts";
import { t } from "./texts.ts";

type Row = PatientLetter & Releases;

class PatientLettersPage extends Page {
  #letters: Row[] = [];
  #silent: string[] = [];
  protected readonly controller = new SourceController(this, () => (this.#letters.length > 0 ? walletSource(this) : null));

  override async load(): Promise<void> {
    const { letters, silent } = await lettersOf(this.session);
    await loadNames(this.session, [...silent, ...letters.flatMap(({ sender, addressee }) => [sender, addressee])]);
    this.#letters = await Promise.all(letters.map(async (letter) => ({ ...letter, ...(await releasesOf(this.session, letter)) })));
    this.#silent = silent;
  }

  #values(letter: Row): { title: string; sender: string; addressee: string; date: Date } {
    const record = walletSource(this).records.find(({ recordId }) => recordId === letter.record);
    const title = record ? describeResource(record.resource, { locale: locale(), audience: "patient" }).title : t("letters.untitled");
    return { title, sender: sourceName(this.session, letter.sender), addressee: sourceName(this.session, letter.addressee), date: new Date(letter.sent_ms) };
  }

  async #release(letter: Row, consentId: string): Promise<void> {
    const values = this.#values(letter);
    const act = async () => {
      const source = walletSource(this);
      const { recordIds } = await (await import("../withholding/dialogs.ts")).withheldIn(source);
      if (recordIds.includes(letter.record)) throw new Refused("letters.not_releasable");
      await release(this.session, letter, consentId);
    };
    const shows = html`<p dir="auto"><b>${values.title}</b></p><p>${t("letters.release.means", values)}</p><p>${t("letters.release.lasts")}</p>`;
    if (await sign({ title: t("letters.release"), button: t("letters.release"), shows, act })) await this.reload();
  }

  async #revoke(letter: Row): Promise<void> {
    const remainingIds = [...letter.activeIds];
    const act = async () => {
      for (; remainingIds.length > 0; remainingIds.shift()) await revoke(this.session, remainingIds[0]);
    };
    const shows = html`<p>${t("letters.revoke.means", this.#values(letter))}</p>`;
    if (await signWithReceipt({ title: t("letters.revoke"), button: t("letters.revoke"), shows, act, danger: true })) await this.reload();
  }

  #section(letter: Row): unknown {
    const [values, { nextId, isReleased }] = [this.#values(letter), letter];
    // The sender's state can be a moment older than the ledger's.
    const ownState = isReleased ? "released" : letter.state === "released" ? "withheld" : letter.state;
    const state = ["blocked", "readable", "ended"].includes(letter.state) ? letter.state : ownState;
    const isWanted = state === "withheld" || state === "copied";
    return html`<section class="card"><h2 dir="auto">${values.title}</h2><p class="soft">${t("letters.parties", values)}</p>
      <p role="status">${t(`letters.yours.${state}`, values)}</p>
      ${isWanted && !nextId ? html`<p>${t("refused.letters.not_releasable")}</p>` : nothing}
      <div class="buttons">${isWanted && nextId ? html`<button @click=${() => this.#release(letter, nextId)}>${t("letters.release")}</button>` : nothing}
        ${letter.activeIds.length > 0 ? html`<button class="second" @click=${() => this.#revoke(letter)}>${t("letters.revoke")}</button>` : nothing}
        <a href="#/records/documents">${t("letters.read")}</a></div></section>`;
  }

  override view(): unknown {
    return html`${this.#silent.map((member) => html`<p>${t("letters.silent", { institution: sourceName(this.session, member) })}</p>`)}
      ${this.#letters.length > 0 ? this.#letters.map((letter) => this.#section(letter)) : html`<p>${t("letters.none")}</p>`}`;
  }
}
customElements.define("cs-my-letters", PatientLettersPage);
