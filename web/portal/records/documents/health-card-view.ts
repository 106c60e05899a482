// <cs-health-card .file .shift> shows a SMART Health Card in a chart, and whether its signature is verified.
//
// The patient's device cannot vouch for a card, so the reader's gateway verifies it against its own trust list.

import { html, nothing, type TemplateResult } from "lit";
import { save } from "../../pages/records-saving.js";
import { Api } from "../../parts/api.ts";
import { t } from "../../parts/language.js";
import { Part } from "../../parts/part.js";
import { permissionsOf } from "../../parts/permissions.ts";
import { bullets } from "../../parts/summary.ts";
import { tag } from "../../parts/tag.ts";
import type { Shift } from "../../shift/shift.js";
import { cardLines } from "../../uploads/card-lines.ts";
import { type HealthCard, readCards } from "../../uploads/health-card.ts";
import type { DocumentFile } from "./file-view.ts";

const REJECTED = new Set(["malformed", "bad-signature", "revoked", "expired", "not-yet-valid"]);
const UNDECIDED = new Set(["untrusted", "revocation-unknown"]);

interface CheckedCard extends HealthCard {
  /** The gateway's verdict, or "unchecked" if there is none. */
  status: string;
}

/** Verifies one card. A reader without the permission or without a connection gets no verdict. */
async function statusOf(jws: string, shift: Shift | undefined): Promise<string> {
  if (!shift || !(await permissionsOf(shift)).has("vaccination.verify")) return "unchecked";
  try {
    const response = await new Api(shift, "vaccination").request("POST", "verifications", { body: new Blob([jws], { type: "text/plain" }) });
    const { cards: [{ status }] }: { cards: { status: string }[] } = await response.json();
    return status === "valid" || REJECTED.has(status) || UNDECIDED.has(status) ? status : "unchecked";
  } catch {
    return "unchecked";
  }
}

function verdict(status: string): TemplateResult {
  const [label, tone] = status === "valid" ? ["verified", "good"] as const : REJECTED.has(status) ? ["rejected", "bad"] as const : ["unverified", "warning"] as const;
  return html`<p>${tag(t(`document.card.${label}`), tone)} ${t(`document.card.${status}`)}</p>`;
}

class HealthCardView extends Part {
  static override properties = { file: { attribute: false }, cards: { state: true } };
  declare file: DocumentFile;
  declare shift: Shift | undefined;
  /** It is null if the file is not a card. */
  declare cards: CheckedCard[] | null | undefined;

  override willUpdate(changed: Map<string, unknown>): void {
    if (changed.has("file")) void this.#load(this.file);
  }

  async #load(file: DocumentFile): Promise<void> {
    this.cards = undefined;
    const cards = await readCards(new TextDecoder().decode(file.bytes));
    const checked = cards && await Promise.all(cards.map(async (card) => ({ ...card, status: await statusOf(card.jws, this.shift) })));
    if (file === this.file) this.cards = checked;
  }

  override render(): TemplateResult {
    if (this.cards === undefined) return html`<p class="busy" role="status">${t("document.loading")}</p>`;
    const { bytes, contentType } = this.file;
    return html`${this.cards ? nothing : verdict("malformed")}
      ${this.cards?.map((card) => html`${verdict(card.status)}
        <p>${t("document.card.holder", { name: card.name, born: card.birthDate, issuer: card.issuer })}</p>${bullets(cardLines(card))}`)}
      <button class="quiet" @click=${() => save(bytes, contentType, "card")}>${t("document.save")}</button>`;
  }
}
customElements.define("cs-health-card", HealthCardView);
