// <cs-medication-decision> asks a prescriber why she stops, pauses or resumes a medicine, and shows the effects.
// A change uses the prescribing form, unless she only chooses among the dosages of conflicting records.

import { html, nothing } from "lit";
import type { PortalEntry, PortalItem } from "consilium-web/portal/chart/context.ts";
import type { ChartPage } from "consilium-web/portal/chart/extensions.ts";
import { successCallout } from "consilium-web/portal/parts/callout.ts";
import { bullets, type Field, form, type FormValues, t } from "consilium-web/portal/parts/kit.ts";
import { addTexts, listed } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import de from "../texts/decisions-de.ts";
import en from "../texts/decisions-en.ts";
import "./alerts.ts";
import type { Alerts } from "./alerts.ts";
import { dosageOf, medicationOf, openRefill, ordersOf, referenceTo } from "./line-orders.ts";
import { post } from "./requests.ts";

addTexts({ en, de });

export type DecisionKind = "stop" | "pause" | "resume" | "change" | "confirm";

/** The response of the route `decisions`. */
export interface Outcome {
  notified: string[];
  has_outside_orders: boolean;
  is_on_hold: boolean;
  is_pending: boolean;
  unconfirmed: string[];
}

export const TEXT_CHARS_MAX = 500;
/** The gateway writes the same words in place of a sensitive reason, so they are not translated. */
export const NEUTRAL_REASON = "Clinical decision";

/** Returns whether a line rests only on the patient's word or on a dispense, or whether a record disputes it. */
export const needsConfirmation = ({ medication }: PortalItem): boolean => Boolean(medication?.isReported || medication?.isDispenseOnly || medication?.denial);

/** Returns the decisions that a line offers, apart from a confirmation. Only a current medicine has any. */
export function decisionsFor({ medication, entry, isOnlyUnconfirmed }: PortalItem): DecisionKind[] {
  if (isOnlyUnconfirmed) return ["stop"];
  return medication?.shown.length && entry.confirmed && !entry.negated ? ["stop", medication.isPaused ? "resume" : "pause", "change"] : [];
}

export const sendDecision = (page: ChartPage, entry: PortalEntry, details: object, key: string): Promise<Outcome> =>
  post(page.shift, page.source.purpose, "decisions", { patient: page.patient, record: referenceTo(entry), ...details }, key);

/** Says what a decision has caused, and warns of the prescriptions that a pharmacy may still dispense. */
export function effectsView(outcome: Outcome, kind: DecisionKind): unknown {
  const pending = outcome.unconfirmed.length ? t("decide.unconfirmed", { institutions: listed(outcome.unconfirmed) }) : t("decide.pending");
  const notes = [
    outcome.notified.length ? t("decide.notified", { institutions: listed(outcome.notified) }) : "",
    outcome.has_outside_orders && kind !== "resume" ? t("decide.outside") : "",
    outcome.is_on_hold && kind !== "pause" ? t(kind === "resume" ? "decide.stillHeld" : "decide.reserved") : "",
  ];
  return html`${outcome.is_pending ? html`<p class="cds-card tone-warning">${pending}</p>` : nothing}${bullets(notes.filter(Boolean))}`;
}

class MedicationDecision extends Part {
  static override properties = { page: { attribute: false }, item: { attribute: false }, kind: { attribute: false } };
  declare page: ChartPage;
  declare item: PortalItem;
  declare kind: DecisionKind;
  #result: { outcome: Outcome; entry: PortalEntry } | null = null;
  #checkedOrder: object | undefined;
  #usesOrderForm: boolean | undefined;

  /** The products and dosages among which a change must choose. */
  get #regimens(): PortalEntry[] {
    const shown = this.kind === "change" ? this.item.medication?.shown.filter(dosageOf) ?? [] : [];
    const regimens = [...new Map(shown.map((entry) => [JSON.stringify([entry.title, entry.value]), entry])).values()];
    return regimens.length > 1 ? regimens : [];
  }

  #entry(values: FormValues): PortalEntry {
    return this.#regimens.find((entry) => referenceTo(entry) === values.text("record")) ?? this.item.entry;
  }

  #regimenField(): Field {
    const choices = this.#regimens.map((entry) => ({ value: referenceTo(entry), label: [entry.title, entry.value].filter(Boolean).join(": ") }));
    return { name: "record", type: "radios", label: t("decide.regimen"), choices };
  }

  #showOrderForm = (): void => {
    this.#usesOrderForm = true;
    this.requestUpdate();
  };

  override render(): unknown {
    if (this.#result) return this.#effects(this.#result.outcome, this.#result.entry);
    const { item, kind } = this;
    this.#usesOrderForm ??= kind === "change" && !this.#regimens.length;
    if (this.#usesOrderForm) return html`<cs-chart-prescribing .page=${this.page} .panelId=${"decision"} .values=${{}} .changed=${item}></cs-chart-prescribing>`;
    const fields: Field[] = [
      ...(kind === "change" ? [this.#regimenField()] : []),
      { name: "reason", label: t("decide.reason"), hint: t("decide.reason.hint"), value: NEUTRAL_REASON, maxLength: TEXT_CHARS_MAX },
      { name: "sensitive", type: "checkbox", label: t("decide.sensitive"), optional: true },
    ];
    const decisionForm = form({ fields, button: t(`decide.${kind}.submit`), isDestructive: kind === "stop", submit: (values, key) => this.#submit(values, key) });
    return html`<p><b><bdi>${item.title}</bdi></b> <bdi>${item.value}</bdi></p><p>${t(`decide.${kind}.effect`)}</p>
      ${kind === "change" || kind === "resume" ? this.#withAlerts(decisionForm) : decisionForm}
      ${kind === "change" ? html`<p><button class="link" @click=${this.#showOrderForm}>${t("decide.otherRegimen")}</button></p>` : nothing}`;
  }

  /** A change or a resumption tells the patient to take the medicine, so it is checked like an order. */
  #withAlerts(decisionForm: unknown): unknown {
    const { page, item: { entry } } = this;
    this.#checkedOrder ??= {
      ...medicationOf(page, entry), dosageInstruction: dosageOf(entry), priorPrescription: { reference: referenceTo(entry) },
    };
    return html`<cs-cds-cards .shift=${page.shift} .purpose=${page.source.purpose} .patient=${page.patient} .order=${this.#checkedOrder}
      .signing=${decisionForm}></cs-cds-cards>`;
  }

  async #submit(values: FormValues, key: string): Promise<void> {
    const { page, kind } = this;
    const entry = this.#entry(values);
    const dosage = kind === "change" ? dosageOf(entry) : undefined;
    await this.querySelector<Alerts>("cs-cds-cards")?.recordOverrides();
    const outcome = await sendDecision(page, entry, { kind, dosage, reason: values.text("reason"), is_reason_sensitive: values.checked("sensitive") }, key);
    await page.source.refresh();
    this.#result = { outcome, entry };
    this.dispatchEvent(new Event("decided"));
    this.requestUpdate();
    await this.updateComplete;
    this.querySelector<HTMLElement>(".success-banner")?.focus();
  }

  #effects(outcome: Outcome, entry: PortalEntry): unknown {
    const { page, item, kind } = this;
    const order = ordersOf(item).find(({ title }) => title === entry.title);
    const prescribe = (): void => (order ? openRefill(page, order) : page.openPanel("prescribe", { medication: entry.title }));
    return html`${successCallout(t(`decide.${kind}.done`, { medication: entry.title }))}
      ${effectsView(outcome, kind)}
      ${kind === "change" ? html`<button class="second" @click=${prescribe}>${t("decide.prescribe")}</button>` : nothing}`;
  }
}
customElements.define("cs-medication-decision", MedicationDecision);
