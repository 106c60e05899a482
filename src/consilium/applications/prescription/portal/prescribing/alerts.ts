// The decision support cards for a prescription that is about to be signed, from the gateway's `order-sign` service.

import { html, nothing, type PropertyValues, render, type TemplateResult } from "lit";
import { type Card, cardsView, type Reason } from "consilium-web/portal/parts/cds-cards.ts";
import { t, tag } from "consilium-web/portal/parts/kit.ts";
import { Part } from "consilium-web/portal/parts/part.js";
import type { Shift } from "consilium-web/portal/shift/shift.js";
import type { Order } from "./order.ts";
import { post } from "./requests.ts";

const SERVICE = "/cds-services/order-sign";
const COMMENT_CHARS_MAX = 500;

let alertsCount = 0;

/** Shows the cards. It renders `signing` once they are shown, and the prescriber has given a reason for overriding any critical one. */
export class Alerts extends Part {
  static override properties = {
    shift: { attribute: false }, purpose: { attribute: false }, patient: { attribute: false }, order: { attribute: false },
    chartVersion: { attribute: false }, signing: { attribute: false },
  };
  declare shift: Shift;
  declare purpose: string;
  declare patient: string;
  declare order: Order;
  /** The order is checked again whenever this changes to another text. */
  declare chartVersion: string | undefined;
  declare signing: unknown;
  readonly #reasonName = `override-${++alertsCount}`;
  #cards: Card[] = [];
  #state: "checking" | "checked" | "failed" = "checking";
  #reason: Reason | undefined;
  #comment = "";
  #decidedAt = "";
  /** Counts the checks, so that a late response for another patient or drug is ignored. */
  #checkCount = 0;

  override willUpdate(changed: PropertyValues): void {
    if (changed.has("patient") || changed.has("order") || (changed.has("chartVersion") && this.chartVersion)) void this.#check();
  }

  /** The prescriber's reason for overriding a critical alert. It is empty if there is no such alert. */
  get overrideReason(): string {
    return [this.#reason?.display, this.#comment.trim()].filter(Boolean).join(": ");
  }

  /** Records in the chart that the prescriber goes ahead despite the alerts. Repeating it has no second effect. */
  async recordOverrides(): Promise<void> {
    this.#decidedAt ||= new Date().toISOString();
    const feedback = this.#cards.filter((card) => card.overrideReasons && card.indicator !== "info").map((card) => ({
      card: card.uuid, outcome: "overridden", outcomeTimestamp: this.#decidedAt,
      overrideReason: card.indicator === "critical" ? { reason: this.#reason, userComment: this.#comment.trim() || undefined } : undefined,
    }));
    if (feedback.length) await post(this.shift, this.purpose, `${SERVICE}/feedback`, { feedback, batched: true });
  }

  async #check(): Promise<void> {
    const checkNumber = ++this.#checkCount;
    const earlierAlerts = criticalSummaries(this.#cards);
    this.#state = "checking";
    this.requestUpdate();
    const cards = await this.#call().catch(() => null);
    if (checkNumber !== this.#checkCount) return;
    [this.#state, this.#cards] = [cards ? "checked" : "failed", cards ?? []];
    // A reason applies only to the alerts for which it was given.
    if (criticalSummaries(this.#cards) !== earlierAlerts) [this.#reason, this.#comment] = [undefined, ""];
    this.requestUpdate();
  }

  async #call(): Promise<Card[]> {
    const { shift, patient } = this;
    const resource = { ...this.order, resourceType: "MedicationRequest", id: "draft", status: "draft", intent: "order", subject: { reference: `Patient/${patient}` } };
    const context = { userId: `Practitioner/${shift.practitioner}`, patientId: patient, draftOrders: { resourceType: "Bundle", type: "collection", entry: [{ resource }] } };
    return (await post<{ cards: Card[] }>(shift, this.purpose, SERVICE, { hook: "order-sign", hookInstance: crypto.randomUUID(), context })).cards;
  }

  /** The place under the drug's name, if this element is at the end of an order form. */
  get #cardContainer(): HTMLElement | null {
    return this.closest("cs-order-form")?.querySelector(".order-alerts") ?? null;
  }

  override render(): unknown {
    return html`${this.#cardContainer ? nothing : this.#cardSection()}${this.#state === "checking" ? nothing : this.#decision()}`;
  }

  override updated(): void {
    const container = this.#cardContainer;
    if (container) render(this.#cardSection(), container);
  }

  #cardSection(): TemplateResult {
    if (this.#state === "checking") return html`<p role="status">${t("cds.checking")}</p>`;
    return html`<section class="cds-cards" aria-label=${t("cds.title")}><h3 class="hidden">${t("cds.title")}</h3>${this.#state === "checked" ? cardsView(this.#cards)
      : html`${uncheckedWarning(t("cds.failed"))}<p><button class="link" @click=${() => this.#check()}>${t("cds.retry")}</button></p>`}</section>`;
  }

  /** A slow check can finish after the prescriber has scrolled past the cards, so a reminder stands beside the signature. */
  #decision(): TemplateResult {
    const critical = this.#cards.find((card) => card.indicator === "critical");
    const container = this.#cardContainer;
    const hasWarning = this.#state === "failed" || this.#cards.some((card) => card.indicator !== "info");
    return html`${container && hasWarning ? html`<p>${tag(t("cds.warning"), "warning")}
        <button class="link" @click=${() => container.scrollIntoView({ block: "center" })}>${t("cds.reminder")}</button></p>` : nothing}
      ${critical ? this.#overrideFields(critical.overrideReasons ?? []) : nothing}
      ${critical && !this.#reason && !this.#comment.trim() ? nothing : this.signing}`;
  }

  #overrideFields(reasons: Reason[]): TemplateResult {
    const override = (reason: Reason | undefined, comment: string): void => {
      [this.#reason, this.#comment] = [reason, comment];
      this.requestUpdate();
    };
    return html`<fieldset><legend>${t("cds.why")}</legend>
        ${reasons.filter(({ code }) => code !== "patient-declined").map((reason) => html`<label class="check">
          <input type="radio" name=${this.#reasonName} .checked=${reason.code === this.#reason?.code} @change=${() => override(reason, this.#comment)}>
          ${t(`cds.reason.${reason.code}`)}</label>`)}</fieldset>
      <label>${t("cds.comment")}<input maxlength=${COMMENT_CHARS_MAX} autocomplete="off" .value=${this.#comment}
        @input=${(event: Event) => override(this.#reason, (event.target as HTMLInputElement).value)}></label>
      <p class="soft">${t("cds.commentHint")}</p>`;
  }
}
customElements.define("cs-cds-cards", Alerts);

const criticalSummaries = (cards: Card[]): string => JSON.stringify(cards.filter((card) => card.indicator === "critical").map((card) => card.summary));

/** Renders the warning that an order was not checked against a chart. */
export function uncheckedWarning(reason: string): TemplateResult {
  return html`<div class="cds-card tone-warning unchecked-drug" role="alert"><p><b>${tag(t("cds.warning"), "warning")} ${t("cds.notChecked")}</b></p><p>${reason}</p></div>`;
}
