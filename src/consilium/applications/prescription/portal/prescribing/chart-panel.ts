// <cs-chart-prescribing> is the chart's panel for a new prescription, a refill or a change.

import { html, nothing } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { require } from "consilium-web/client/refused.js";
import type { Wallet } from "consilium-web/client/wallet.js";
import { decisionOf } from "consilium-web/clinical/decisions.ts";
import type { PortalItem } from "consilium-web/portal/chart/context.ts";
import type { ChartPage, PanelValues } from "consilium-web/portal/chart/extensions.ts";
import { successCallout } from "consilium-web/portal/parts/callout.ts";
import { actionButton, bullets, formatDate, t } from "consilium-web/portal/parts/kit.ts";
import { Part } from "consilium-web/portal/parts/part.js";
import "consilium-web/portal/parts/refusal.js";
import { SourceController } from "consilium-web/portal/records/controller.ts";
import { accountOf } from "../account-link.ts";
import { readDraft } from "../document.js";
import "./alerts.ts";
import type { Alerts } from "./alerts.ts";
import { medicationOf } from "./line-orders.ts";
import { type OrderState, summaryOf, titleOf } from "./order-form.ts";
import { isCoded, type Order } from "./order.ts";
import { Replacement } from "./replacement.ts";
import { createDraft, type Issued, issueDraft, type Parameter, post } from "./requests.ts";
import { FREE_TEXT_NOTE, isSuspectedDuplicate, reasonField, signButton, signDraft, slipView } from "./signing.ts";

const DAY_MS = 86_400_000;
const CLOCK_SKEW_MS = 300_000;
const RESTRICTED = { system: "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", code: "R" };

/** The response of the route `refills`. */
interface Refill {
  parameters: { parameter: Parameter[] };
  ordered_on: string | null;
  is_early: boolean;
  was_stopped: boolean;
  needs_dosage: boolean;
  ends_on_change: boolean;
  has_other_orders: boolean;
}

class ChartPrescribing extends Part {
  static override properties = { page: { attribute: false }, panelId: { attribute: false }, values: { attribute: false }, changed: { attribute: false } };
  declare page: ChartPage;
  declare panelId: string;
  /** A refill has the `order` that it copies or the `message` that it answers, and the name of its `medication`. */
  declare values: PanelValues;
  /** The line whose strength or dosage the prescriber changes. */
  declare changed: PortalItem | undefined;
  protected readonly controller = new SourceController(this, () => this.page.source);
  /** It is undefined while it loads, and null if there is no earlier order to copy. */
  #refill: Refill | null | undefined;
  #error: unknown;
  #isDeclined = false;
  #duplicateReason: string | null = null;
  /** The signed draft of the last attempt. Signing the same order again sends it again, so a lost response has no second effect. */
  #attempt: { content: string; id: string; signedText: Uint8Array } | null = null;
  #issued: (Issued & { order: Order }) | null = null;
  /** The change alters the chart, which must not restart the check while the prescriber signs. */
  #hasBegunChange = false;
  #savedChange: Order | null = null;
  #ownReplacement: Replacement | undefined;

  /** A refill has none, because signing it ends the earlier dosage. */
  get #replacement(): Replacement | undefined {
    return this.#isRefill ? undefined : (this.#ownReplacement ??= new Replacement(this.page, this.changed, () => this.requestUpdate()));
  }

  get #isRefill(): boolean {
    return Boolean(this.values.order || this.values.message);
  }

  override firstUpdated(): void {
    if (this.#isRefill) void this.#loadRefill();
  }

  async #loadRefill(): Promise<void> {
    const { page: { shift, source, patient }, values: { order, message } } = this;
    this.#error = undefined;
    try {
      this.#refill = await post<Refill>(shift, source.purpose, "refills", { patient, order, message });
    } catch (error) {
      this.#refill = null;
      if ((error as { code?: string }).code !== "prescription.no_earlier_order") this.#error = error;
    }
    this.requestUpdate();
  }

  override render(): unknown {
    if (this.#issued) return this.#result(this.#issued);
    if (this.#savedChange) return html`${successCallout(t("decide.change.done", { medication: titleOf(this.#savedChange) }))}${this.#replacement?.effects()}`;
    const refill = this.#refill;
    if (this.#isRefill && refill === undefined) return html`<p class="busy" role="status">${t("shell.loading")}</p>`;
    return html`<cs-refusal .error=${this.#error} .retry=${() => this.#loadRefill()}></cs-refusal>
      ${this.#isRefill ? this.#origin() : nothing}
      ${keyed(refill, html`<cs-order-form .shift=${this.page.shift} .earlier=${refill?.parameters.parameter[0].resource}
        .initial=${this.changed && medicationOf(this.page, this.changed.entry)} .searchText=${this.values.medication} .footer=${(state: OrderState) => this.#footer(state)}></cs-order-form>`)}`;
  }

  #origin(): unknown {
    const refill = this.#refill;
    if (!refill) return html`<p>${t("prescribe.noEarlierOrder", { medication: this.values.medication ?? "" })}</p>`;
    const warnings = [refill.was_stopped && "prescribe.wasStopped", refill.is_early && "prescribe.early", refill.needs_dosage && "prescribe.needsDosage"];
    return html`<p>${refill.ordered_on ? t("prescribe.copied", { date: formatDate(refill.ordered_on) }) : t("prescribe.copiedUndated")}</p>
      ${warnings.map((key) => key ? html`<p class="cds-card tone-warning">${t(key)}</p>` : nothing)}`;
  }

  /** Says what becomes of the earlier orders if the dosage is changed. */
  #changeNotice({ dosageInstruction }: Order, isSigned = false): unknown {
    const refill = this.#refill;
    const earlier: Order | undefined = refill?.parameters.parameter[0].resource;
    if (!refill || JSON.stringify(earlier?.dosageInstruction) === JSON.stringify(dosageInstruction)) return nothing;
    return html`${refill.ends_on_change && !isSigned ? html`<p>${t("prescribe.endsEarlier")}</p>` : nothing}
      ${refill.has_other_orders ? html`<p class="cds-card tone-warning">${t("prescribe.cannotEnd")}</p>` : nothing}`;
  }

  #footer(state: OrderState): unknown {
    const { shift, source, patient } = this.page;
    const { order } = state;
    const signing = order ? html`${this.#changeNotice(order)}${reasonField(this.#duplicateReason, (reason) => (this.#duplicateReason = reason))}
      <label class="check"><input type="checkbox" .checked=${this.#isDeclined} @change=${() => (this.#isDeclined = !this.#isDeclined)}> ${t("prescribe.declined")}</label>
      ${signButton(shift, (wallet) => this.#sign(wallet, order, state))}
      ${this.changed && this.#replacement?.replacedBy(order)
        ? actionButton({ label: t("replace.withoutPrescription"), style: "second", run: () => this.#saveChange(order) }) : nothing}` : nothing;
    // The order is checked again if the patient shares more, or if another prescription arrives meanwhile.
    const orderIds = source.records.filter(({ resource }) => /^(Medication|Allergy|Observation|Condition)/.test(resource.resourceType)).map(({ resource }) => resource.id);
    const chartVersion = JSON.stringify([source.scope, orderIds.toSorted()]);
    return html`${this.#replacement?.view(state.medication)}
      <cs-cds-cards .shift=${shift} .purpose=${source.purpose} .patient=${patient} .order=${this.#replacement?.checkedOrder(state.medication) ?? state.medication}
        .chartVersion=${this.#attempt || this.#hasBegunChange ? undefined : chartVersion} .signing=${signing}></cs-cds-cards>`;
  }

  async #recordChange(order: Order): Promise<void> {
    this.#hasBegunChange = Boolean(this.#replacement?.replacedBy(order));
    if (await this.#replacement?.record(order)) this.dispatchEvent(new Event("decided", { bubbles: true }));
  }

  async #saveChange(order: Order): Promise<void> {
    await this.querySelector<Alerts>("cs-cds-cards")?.recordOverrides();
    await this.#recordChange(order);
    this.#savedChange = order;
    this.requestUpdate();
    await this.updateComplete;
    this.querySelector<HTMLElement>(".success-banner")?.focus();
  }

  async #sign(wallet: Wallet, order: Order, state: OrderState): Promise<void> {
    const { shift, source, patient } = this.page;
    const content = JSON.stringify([order, state.validityDays, state.country, this.#isDeclined]);
    const alerts = this.querySelector<Alerts>("cs-cds-cards");
    if (this.#attempt && this.#attempt.content !== content) {
      // The earlier attempt may have been issued, and the patient must not get both.
      await post(shift, source.purpose, `/fhir/Task/${this.#attempt.id}/$cancel`, { resourceType: "Parameters" });
      this.#attempt = null;
    }
    if (!this.#attempt) {
      await this.#recordChange(order);
      const draft = await createDraft(shift, source.purpose, await this.#parameters(order, state, alerts?.overrideReason)).catch((error: unknown) => this.#askForReason(error));
      require(accountOf(readDraft(draft.text).prescription.patient) === patient, "prescription.text_differs");
      const { medicationCodeableConcept, contained, dosageInstruction, dispenseRequest } = order;
      const signedText = signDraft(shift, wallet, draft.text, { medicationCodeableConcept, contained, dosageInstruction, dispenseRequest });
      this.#attempt = { content, id: draft.id, signedText };
    }
    // An override is a chart entry that names the medication, so it would reveal an order that the patient keeps out.
    if (!this.#isDeclined) await alerts?.recordOverrides();
    this.#issued = { ...await issueDraft(shift, source.purpose, this.#attempt.id, this.#attempt.signedText), order };
    this.requestUpdate();
    await this.updateComplete;
    this.querySelector<HTMLElement>(".success-banner")?.focus();
    await source.refresh();
  }

  #askForReason(error: unknown): never {
    if (isSuspectedDuplicate(error)) this.#duplicateReason ??= "";
    this.requestUpdate();
    throw error;
  }

  async #parameters(order: Order, { validityDays, country }: OrderState, overrideReason?: string): Promise<Parameter[]> {
    const { shift, patient, patientName, encounter } = this.page;
    const { timeMs } = await shift.session.stateAt("rules");
    // The ledger's time lags a little, and an order must not seem older than the stop or change that it follows.
    const decisionTimesMs = this.page.source.records.filter(({ resource, isPatientSupplied }) => !isPatientSupplied && decisionOf(resource))
      .map(({ resource }) => Date.parse(String(resource.dateAsserted))).filter((decidedMs) => decidedMs < timeMs + CLOCK_SKEW_MS);
    const validityPeriod = validityDays ? { end: new Date(timeMs + validityDays * DAY_MS).toISOString().slice(0, 10) } : undefined;
    // The chart gets no override for a declined order, so the signed prescription keeps the reason.
    const notes = [isCoded(order) ? "" : FREE_TEXT_NOTE, this.#isDeclined && overrideReason ? `Alert overridden: ${overrideReason}` : ""].filter(Boolean);
    const resource = {
      resourceType: "MedicationRequest", status: "active", intent: "order", ...order, id: crypto.randomUUID(),
      subject: { reference: `Patient/${patient}`, display: patientName || undefined },
      encounter: encounter ?? undefined,
      meta: await this.#metaOf(order),
      authoredOn: new Date(Math.max(timeMs, ...decisionTimesMs.map((decidedMs) => decidedMs + 1))).toISOString(),
      dispenseRequest: { ...order.dispenseRequest, validityPeriod },
      note: notes.length ? notes.map((text) => ({ text })) : undefined,
    };
    const reason = this.#duplicateReason?.trim() || this.#refill?.parameters.parameter.find(({ name }) => name === "not-duplicate")?.valueString;
    return [
      { name: "request", resource },
      { name: this.#isDeclined ? "declined" : "chart", valueBoolean: true },
      ...(country ? [{ name: "country", valueCode: country }] : []),
      ...(reason ? [{ name: "not-duplicate", valueString: reason }] : []),
      ...(this.values.message ? [{ name: "message", valueString: this.values.message }] : []),
    ];
  }

  /** Restricts the refill of a sensitive order whose content does not show its category, such as one that the patient has moved. */
  async #metaOf({ meta, priorPrescription }: Order): Promise<object | undefined> {
    if (meta || !priorPrescription) return meta;
    const { source } = this.page;
    await source.whenLoaded();
    const earlier = source.records.find(({ resource }) => `${resource.resourceType}/${String(resource.id)}` === priorPrescription.reference);
    return earlier?.categories.length ? { security: [RESTRICTED] } : undefined;
  }

  #result({ code, notes, order }: Issued & { order: Order }): unknown {
    const { page } = this;
    const another = (): void => {
      page.closePanel(this.panelId);
      page.openPanel("prescribe", {});
    };
    return html`${successCallout(html`${t("prescribe.signed", { medication: titleOf(order) })}
        ${this.values.message && !notes.length ? t("prescribe.answered") : nothing}`)}
      <div lang="en">${bullets(notes)}</div>
      ${this.#changeNotice(order, true)}${this.#replacement?.effects()}
      ${code ? slipView(code, titleOf(order), page.patientName, summaryOf(order)) : nothing}
      <div class="buttons"><button class="second" @click=${another}>${t("prescribe.next")}</button></div>`;
  }
}
customElements.define("cs-chart-prescribing", ChartPrescribing);
