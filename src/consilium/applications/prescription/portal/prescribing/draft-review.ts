// <cs-draft-review> shows a draft that the practice's own system has sent, checks it, and signs it.

import { html, nothing } from "lit";
import type { Wallet } from "consilium-web/client/wallet.js";
import { t } from "consilium-web/portal/parts/kit.ts";
import { Part } from "consilium-web/portal/parts/part.js";
import { type FoundPatient, patientPicker } from "consilium-web/portal/parts/patient-picker.ts";
import type { Shift } from "consilium-web/portal/shift/shift.js";
import { accountOf, withAccount } from "../account-link.ts";
import { readDraft } from "../document.js";
import { saidOf } from "../finding.js";
import { amount, dosageText } from "../words.js";
import { type Alerts, uncheckedWarning } from "./alerts.ts";
import type { Order } from "./order.ts";
import { issueDraft } from "./requests.ts";
import { signButton, signDraft, slipView } from "./signing.ts";

const PURPOSE = "TREAT";

export interface WaitingDraft {
  id: string;
  patient: string;
  medication: string;
  /** The bytes to sign. Everything else that the review shows is read from them. */
  text: Uint8Array;
}

class DraftReview extends Part {
  static override properties = { shift: { attribute: false }, draft: { attribute: false }, chosenAccount: { state: true }, code: { state: true } };
  declare shift: Shift;
  declare draft: WaitingDraft;
  /** The chart that the prescriber has picked for a draft that names none. */
  declare chosenAccount: string | undefined;
  declare code: string | undefined;
  #order: Order | undefined;

  override render(): unknown {
    const content = readDraft(this.draft.text);
    const { prescription, limits } = content;
    const { whom, dosage } = saidOf(content);
    const [patient, directions] = [whom || this.draft.patient, dosageText(dosage)];
    if (this.code) return html`<p role="status">${t("prescribe.done")}</p>${slipView(this.code, prescription.medicine, patient, directions)}`;
    const coding = prescription.products.map((product: string) => ({ system: product.slice(0, Math.max(product.lastIndexOf("|"), 0)), code: product.split("|").at(-1) }));
    this.#order ??= { medicationCodeableConcept: { text: prescription.medicine, coding } };
    const namedAccount = accountOf(prescription.patient);
    const account = namedAccount ?? this.chosenAccount;
    const signing = signButton(this.shift, (wallet) => this.#sign(wallet));
    return html`<h2 class="medicine">${prescription.medicine}</h2>
      <p class="whom">${t("prescribe.for", { patient })}</p>
      <p>${t("prescribe.says", { amount: amount(Number(limits.portion), limits.unit), date: new Date(limits.untilMs - 1) })}
        ${prescription.repeats ? t("prescribe.withRepeats", { count: prescription.repeats }) : nothing}<br>${directions}</p>
      ${limits.rules.at(-1)?.startsWith("Not a duplicate: ") ? html`<p>${limits.rules.at(-1)}</p>` : nothing}
      ${namedAccount ? nothing : patientPicker({ shift: this.shift, hint: t("cds.linked"), pick: (found: FoundPatient | null) => (this.chosenAccount = found?.id) })}
      ${account ? html`<cs-cds-cards .shift=${this.shift} .purpose=${PURPOSE} .patient=${account} .order=${this.#order} .signing=${signing}></cs-cds-cards>`
        : html`${uncheckedWarning(t("cds.noPatient"))}${signing}`}`;
  }

  async #sign(wallet: Wallet): Promise<void> {
    const signedText = signDraft(this.shift, wallet, withAccount(this.draft.text, this.chosenAccount));
    await this.querySelector<Alerts>("cs-cds-cards")?.recordOverrides();
    this.code = (await issueDraft(this.shift, PURPOSE, this.draft.id, signedText)).code;
  }
}
customElements.define("cs-draft-review", DraftReview);
