// <cs-paper-prescribing> writes a paper prescription for a person who has no chart. Nothing can be checked, and nothing is filed.

import { html, nothing, type TemplateResult } from "lit";
import { require } from "consilium-web/client/refused.js";
import { Staffroom } from "consilium-web/client/staffroom.js";
import type { Wallet } from "consilium-web/client/wallet.js";
import { fromHex, toHex } from "consilium-web/msgpack.js";
import { openChart } from "consilium-web/portal/chart/open-chart.ts";
import { form, formatDate, type FormValues, isoDay, t } from "consilium-web/portal/parts/kit.ts";
import { Part } from "consilium-web/portal/parts/part.js";
import { type FoundPatient, searchPatients } from "consilium-web/portal/parts/patient-search.ts";
import type { Shift } from "consilium-web/portal/shift/shift.js";
import { readDraft } from "../document.js";
import { readSlip } from "../slip.js";
import { uncheckedWarning } from "./alerts.ts";
import { type OrderState, summaryOf, titleOf } from "./order-form.ts";
import type { Order } from "./order.ts";
import { isSuspectedDuplicate, reasonField, signButton, signDraft, slipView } from "./signing.ts";

const NAME_CHARS_MAX = 200;
const SEARCHED_WORDS_MAX = 4;
const NOTE = "Not checked: the prescriber had no chart for this person.";

class PaperPrescribing extends Part {
  static override properties = { shift: { attribute: false } };
  declare shift: Shift;
  #person: { name: string; born: string } | null = null;
  /** The institution's patients who may be this person. It is null if the search failed, and empty once the prescriber has ruled them out. */
  #similarPatients: FoundPatient[] | null = [];
  #duplicateReason: string | null = null;
  /** The signed draft of the last attempt. Signing the same order again sends it again, so a lost response has no second effect. */
  #attempt: { content: string; slip: string; text: string } | null = null;
  #issued: { code: string; order: Order } | null = null;

  /** Searches for the date of birth and for each name alone, so that "Jim Whitfield" finds James Whitfield. */
  async #identify(values: FormValues): Promise<void> {
    const person = { name: values.text("name"), born: values.text("born") };
    const texts = [person.born, ...person.name.split(/[\s,]+/).filter((word) => /^\p{L}{2}/u.test(word)).slice(-SEARCHED_WORDS_MAX)];
    const results = await Promise.all(texts.map((text) => searchPatients(this.shift, text))).catch(() => null);
    const patients = results?.flatMap((result) => result.patients);
    [this.#person, this.#similarPatients] = [person, patients ? [...new Map(patients.map((patient) => [patient.id, patient])).values()] : null];
    this.requestUpdate();
  }

  #restart(): void {
    [this.#person, this.#duplicateReason, this.#attempt, this.#issued] = [null, null, null, null];
    this.requestUpdate();
  }

  override render(): unknown {
    const person = this.#person;
    if (!person) return this.#personForm();
    const description = `${person.name}, ${t("cds.born", { date: formatDate(person.born) })}`;
    const restart = (label: string): TemplateResult => html`<p><button class="link" @click=${() => this.#restart()}>${label}</button></p>`;
    if (this.#issued) {
      const { code, order } = this.#issued;
      return html`<p role="status">${t("prescribe.done")}</p>${slipView(code, titleOf(order), description, summaryOf(order))}${restart(t("prescribe.next"))}`;
    }
    return html`<p class="whom">${t("prescribe.for", { patient: description })}</p>${restart(t("prescribe.otherPerson"))}
      ${this.#similarPatients?.length === 0 ? this.#orderForm() : this.#similar()}`;
  }

  #personForm(): unknown {
    return form({
      button: t("prescribe.continue"), submit: (values) => this.#identify(values),
      fields: [
        { name: "name", label: t("prescribe.personName"), maxLength: NAME_CHARS_MAX },
        { name: "born", type: "date", label: t("prescribe.personBorn"), max: isoDay(new Date()) },
      ],
    });
  }

  #similar(): TemplateResult {
    const dismiss = (): void => {
      this.#similarPatients = [];
      this.requestUpdate();
    };
    return html`<p class="cds-card tone-warning" role="alert">${t(this.#similarPatients ? "prescribe.similar" : "prescribe.similarUnknown")}</p>
      <ul>${this.#similarPatients?.map(({ id, name, born }) => html`<li><button class="link" @click=${() => openChart(this.shift, id, "prescribe")}>
        ${t("prescribe.openChartOf", { patient: [name, born && t("cds.born", { date: formatDate(born) })].filter(Boolean).join(", ") })}</button></li>`)}</ul>
      <button class="second" @click=${dismiss}>${t("prescribe.hasNoChart")}</button>`;
  }

  #orderForm(): TemplateResult {
    const footer = (state: OrderState): unknown => html`${state.order ? html`${reasonField(this.#duplicateReason, (reason) => (this.#duplicateReason = reason))}
        ${signButton(this.shift, (wallet) => this.#sign(wallet, state.order!, state))}` : nothing}`;
    return html`<cs-order-form .shift=${this.shift} .warning=${uncheckedWarning(t("prescribe.paper.unchecked"))} .footer=${footer}></cs-order-form>`;
  }

  async #sign(wallet: Wallet, order: Order, { validityDays, country }: OrderState): Promise<void> {
    const { shift } = this;
    const act = (name: string, body: object) => new Staffroom(shift.fhir).act("prescription", name, body);
    const { text: medicine, coding: [coding] = [] } = order.medicationCodeableConcept ?? {};
    const { quantity, numberOfRepeatsAllowed: repeats } = order.dispenseRequest ?? {};
    const request = {
      patient: this.#person?.name, born: this.#person?.born, medicine, code: coding && `${coding.system}|${coding.code}`, dosage: order.dosageInstruction,
      amount: `${quantity?.value} ${quantity?.unit ?? ""}`, repeats, days: validityDays, country, note: NOTE,
      doctor: shift.name || shift.practitioner, reason: this.#duplicateReason ?? "",
    };
    const content = JSON.stringify(request);
    try {
      if (this.#attempt?.content !== content) {
        const { slip, text } = await act("draft", request);
        require(readDraft(fromHex(text)).key === readSlip(slip).key, "prescription.text_differs");
        const shown = { medicationCodeableConcept: order.medicationCodeableConcept, dosageInstruction: order.dosageInstruction, dispenseRequest: { quantity } };
        this.#attempt = { content, slip, text: toHex(signDraft(shift, wallet, fromHex(text), shown)) };
      }
      this.#issued = { code: (await act("issue", { slip: this.#attempt.slip, text: this.#attempt.text })).slip, order };
    } catch (error) {
      if (isSuspectedDuplicate(error)) this.#duplicateReason ??= "";
      throw error;
    } finally {
      this.requestUpdate();
    }
  }
}
customElements.define("cs-paper-prescribing", PaperPrescribing);
