// <cs-letter-desk .shift .account> lets staff record that a patient without the portal releases one letter, or revokes that.

import { html, nothing, type PropertyValues, render } from "lit";
import { loadNames, sourceName } from "../chart/source-names.ts";
import { actionButton, Api, form } from "../parts/kit.ts";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import type { Shift } from "../shift/shift.js";
import type { Letter } from "./releases.ts";
import { t } from "./texts.ts";

const REFERENCE_CHARS_MAX = 200;

type DeskLetter = Letter & Record<"is_managed" | "is_released" | "can_release" | "can_revoke", boolean>;
type Listing = { letters: DeskLetter[] };

/** Names an addressee as the letter does, together with the institution at which the ledger has him. */
export const addresseeText = ({ session }: Shift, { addressee_name: name, addressee, member }: Letter): string => {
  if (!addressee) return name || t("letters.addressee");
  return name && addressee !== member ? `${name}, ${sourceName(session, member)}` : sourceName(session, addressee);
};

class LetterDesk extends Part {
  static override properties = { account: {}, listing: { state: true }, error: { state: true } };
  declare shift: Shift;
  declare account: string;
  /** The patient's name and details, for the form that she signs. */
  declare patientText: string;
  /** If it is set, the element shows only the letter with this ID. */
  declare letterId: string | undefined;
  declare changed: (() => unknown) | undefined;
  declare listing: Listing | undefined;
  declare error: unknown;

  get #api(): Api {
    return new Api(this.shift, "");
  }

  get #path(): string {
    return `/staff/sharing/${this.account}/letters`;
  }

  override willUpdate(changed: PropertyValues): void {
    if (!changed.has("account")) return;
    this.listing = undefined;
    void this.#load();
  }

  async #load(): Promise<void> {
    const { account } = this;
    try {
      const listing = await this.#api.get<Listing>(this.#path);
      await loadNames(this.shift.session, [this.shift.institution, ...listing.letters.flatMap(({ addressee, member }) => [addressee, member])]);
      if (account === this.account) [this.listing, this.error] = [listing, undefined];
    } catch (error) {
      this.error = error;
    }
  }

  async #after(write: Promise<unknown>): Promise<void> {
    await write;
    await this.#load();
    void this.changed?.();
  }

  #print(values: Record<string, string | Date>): void {
    const paper = document.body.appendChild(Object.assign(document.createElement("article"), { className: "letter-paper invitation-letter" }));
    render(html`<h3>${t("letters.release")}</h3><p><b><bdi>${this.patientText}</bdi></b></p><p>${t("letters.parties", values)}</p>
      <p>${t("letters.paper.terms", values)}</p><p>${t("letters.paper.lasts", values)}</p><p class="signature">${t("letters.paper.signature")}</p>`, paper);
    addEventListener("afterprint", () => paper.remove(), { once: true });
    print();
  }

  #letter(letter: DeskLetter): unknown {
    const values = { addressee: addresseeText(this.shift, letter), sender: sourceName(this.shift.session, this.shift.institution), date: new Date(letter.sent_ms) };
    const path = `${this.#path}/${letter.id}`;
    const ownState = letter.is_released ? "released" : letter.state === "released" ? "withheld" : letter.state;
    const state = ["blocked", "readable", "ended"].includes(letter.state) ? letter.state : ownState;
    const isWanted = state === "withheld" || state === "copied";
    const releaseForm = () => form({
      button: t("letters.desk.release"),
      fields: [{ name: "reference", label: t("letters.desk.reference"), hint: t("letters.desk.reference.hint"), maxLength: REFERENCE_CHARS_MAX }],
      secondary: html`<button type="button" class="second" @click=${() => this.#print(values)}>${t("letters.desk.print")}</button>`,
      submit: (given, key) => this.#after(this.#api.put(path, { record: letter.record, reference: given.text("reference") }, key)),
    }, letter.id);
    return html`<div>${this.letterId ? nothing : html`<p><b>${t("letters.parties", values)}</b></p><p role="status">${t(`letters.state.${state}`, values)}</p>`}
      ${letter.can_release ? releaseForm() : isWanted ? html`<p>${t(letter.is_managed ? "refused.letters.not_releasable" : "letters.desk.portal")}</p>` : nothing}
      ${letter.can_revoke ? actionButton({ label: t("letters.desk.revoke"), subject: values.addressee, run: (key) => this.#after(this.#api.delete(path, key)) }) : nothing}</div>`;
  }

  override render(): unknown {
    const letters = this.listing?.letters.filter(({ id }) => id === (this.letterId ?? id)) ?? [];
    return html`<cs-refusal .error=${this.error} .retry=${() => this.#load()}></cs-refusal>
      ${letters.length > 0 ? html`<section class="card"><h3>${t("letters.desk")}</h3>${letters.map((letter) => this.#letter(letter))}</section>` : nothing}`;
  }
}
customElements.define("cs-letter-desk", LetterDesk);
