// The decision support cards for a prescription that is about to be signed, from the gateway's `order-sign` service.

import { html, nothing } from "lit";
import { Api, bullets, form, formatDate, InputError, t, tag, type Tone } from "consilium-web/portal/parts/kit.ts";
import { Part } from "consilium-web/portal/parts/part.js";
import type { Shift } from "consilium-web/portal/shift/shift.js";
import { type Candidate, candidatesFor, search } from "./patient-choice.ts";

const SERVICE = "/cds-services/order-sign";
const COMMENT_CHARS_MAX = 500;
const TONES: Record<Card["indicator"], Tone> = { critical: "bad", warning: "warning", info: "info" };

export interface Order {
  medicine: string;
  /** The medication's codes and the patient's identifiers, as `system|value`. */
  products: string[];
  identifiers: string[];
  patientName: string;
}

interface Reason { system: string; code: string; display: string }

interface Card {
  uuid?: string;
  summary: string;
  indicator: "critical" | "warning" | "info";
  overrideReasons?: Reason[];
  extension: { "consilium.card": {
    paragraphs?: string[];
    limits?: string[];
    records?: { reference: string; institution?: string; recorded?: string; confirmed: boolean }[];
    rule: { name: string; digest?: string; row?: string };
  } };
}

/** Shows the cards. It renders `signing` once they are shown and each critical one has been overridden. */
export class Alerts extends Part {
  static override properties = { shift: { attribute: false }, order: { attribute: false }, signing: { attribute: false } };
  declare shift: Shift;
  declare order: Order;
  declare signing: unknown;
  #candidates: Candidate[] = [];
  #patient: Candidate | null = null;
  #cards: Card[] = [];
  #state: "checking" | "checked" | "no-patient" | "failed" = "checking";
  #override: { reason?: Reason; userComment?: string } | null = null;
  #decidedAt = "";
  /** Counts the checks, so that a late response for another patient is ignored. */
  #turn = 0;

  /** The account of the patient whose chart was chosen, even if the check has failed. */
  account: string | undefined;

  get #api(): Api {
    return new Api(this.shift, "prescription");
  }

  override firstUpdated(): void {
    void this.#start();
  }

  /** Records in the chart that the prescriber goes ahead despite the alerts. Repeating it has no second effect. */
  async recordOverrides(): Promise<void> {
    this.#decidedAt ||= new Date().toISOString();
    const feedback = this.#cards.filter((card) => card.overrideReasons && card.indicator !== "info").map((card) => ({
      card: card.uuid, outcome: "overridden", outcomeTimestamp: this.#decidedAt,
      overrideReason: card.indicator === "critical" ? this.#override : undefined,
    }));
    if (feedback.length) await this.#api.post(`${SERVICE}/feedback`, { feedback }, crypto.randomUUID());
  }

  #start(): Promise<void> {
    return this.#run(async () => {
      const { candidates, match } = await candidatesFor(this.#api, this.order.identifiers, this.order.patientName);
      this.#candidates = candidates;
      return match;
    });
  }

  /** Checks the order against the chart of the patient whom `find` returns. */
  async #run(find: () => Promise<Candidate | null>): Promise<void> {
    const turn = ++this.#turn;
    [this.#state, this.#patient, this.#cards, this.#override] = ["checking", null, [], null];
    this.account = undefined;
    this.requestUpdate();
    try {
      const patient = await find();
      if (turn === this.#turn) this.account = patient?.id;
      const cards = patient ? await this.#call(patient) : [];
      if (turn === this.#turn) [this.#state, this.#patient, this.#cards] = [patient ? "checked" : "no-patient", patient, cards];
    } catch {
      if (turn === this.#turn) this.#state = "failed";
    }
    this.requestUpdate();
  }

  async #call(patient: Candidate): Promise<Card[]> {
    const coding = this.order.products.map((one) => ({ system: one.slice(0, Math.max(one.lastIndexOf("|"), 0)), code: one.split("|").at(-1) }));
    const resource = {
      resourceType: "MedicationRequest", id: "draft", status: "draft", intent: "order",
      subject: { reference: `Patient/${patient.id}` }, medicationCodeableConcept: { text: this.order.medicine, coding },
    };
    const context = { userId: `Practitioner/${this.shift.practitioner}`, patientId: patient.id, draftOrders: { resourceType: "Bundle", type: "collection", entry: [{ resource }] } };
    const hookInstance = crypto.randomUUID();
    return (await this.#api.post<{ cards: Card[] }>(SERVICE, { hook: "order-sign", hookInstance, context }, hookInstance)).cards;
  }

  override render(): unknown {
    if (this.#state === "checking") return html`<p role="status">${t("cds.checking")}</p>`;
    const critical = this.#cards.find((card) => card.indicator === "critical");
    return html`<section class="cds-cards" aria-label=${t("cds.title")}>
        <h3>${t("cds.title")}</h3>
        ${this.#patient ? this.#checked(this.#patient) : this.#notChecked()}
      </section>
      ${critical && !this.#override ? this.#overrideForm(critical.overrideReasons ?? []) : this.signing}`;
  }

  #checked(patient: Candidate): unknown {
    const limits = this.#cards.flatMap((card) => card.extension["consilium.card"].limits ?? []);
    return html`<p>${t("cds.chartOf", { patient: describe(patient) })} ${t("cds.linked")}
        <button class="link" @click=${() => this.#run(async () => null)}>${t("cds.otherPatient")}</button></p>
      <div role="alert">${this.#cards.map(cardView)}</div>
      <div class="limits soft" lang="en">${bullets(limits)}</div>`;
  }

  #notChecked(): unknown {
    const isFailure = this.#state === "failed";
    return html`<div class="cds-card tone-warning" role="alert">
        <h4>${tag(t("cds.warning"), "warning")} ${t("cds.notChecked")}</h4>
        <p>${t(isFailure ? "cds.failed" : "cds.noPatient")}</p>
        ${isFailure ? html`<p><button class="link" @click=${() => this.#start()}>${t("cds.retry")}</button></p>` : nothing}
      </div>
      ${this.#candidates.length ? html`<ul>${this.#candidates.map((one) => html`<li>
        <button class="link" @click=${() => this.#run(async () => one)}>${t("cds.checkChartOf", { patient: describe(one) })}</button></li>`)}</ul>` : nothing}
      <details><summary>${t("cds.findChart")}</summary>${form({
        button: t("cds.search"),
        fields: [{ name: "query", label: t("cds.query"), maxLength: 200 }],
        submit: async (values) => {
          this.#candidates = await search(this.#api, values.text("query"));
          this.requestUpdate();
          if (!this.#candidates.length) throw new InputError(t("cds.nobody"), "query");
        },
      })}</details>`;
  }

  #overrideForm(reasons: Reason[]): unknown {
    const offered = reasons.filter((one) => one.code !== "patient-declined");
    const choices = offered.map(({ code }) => ({ value: code, label: t(`cds.reason.${code}`) }));
    const comment = { name: "comment", type: "textarea", label: t("cds.comment"), hint: t("cds.commentHint"), optional: choices.length > 0, maxLength: COMMENT_CHARS_MAX } as const;
    return form({
      button: t("cds.override"),
      isDestructive: true,
      fields: choices.length ? [{ name: "reason", type: "radios", label: t("cds.why"), choices }, comment] : [comment],
      submit: async (values) => {
        this.#override = { reason: offered.find((one) => one.code === values.text("reason")), userComment: values.text("comment") || undefined };
        this.requestUpdate();
        await this.updateComplete;
        this.querySelector<HTMLElement>("cs-own-key :is(input, button)")?.focus();
      },
    });
  }
}
customElements.define("cs-cds-cards", Alerts);

const describe = ({ name, born, number }: Candidate): string =>
  [name, born && t("cds.born", { date: formatDate(born) }), number && t("cds.number", { number })].filter(Boolean).join(", ");

function cardView({ summary, indicator, extension }: Card): unknown {
  const { paragraphs = [], records = [], rule } = extension["consilium.card"];
  const sources = records.map(({ reference, institution = "", recorded }) =>
    t("cds.source", { type: reference.split("/")[0], institution, date: recorded ? formatDate(recorded) : "" }));
  const version = [rule.name, rule.row && t("cds.row", { row: rule.row }), rule.digest && t("cds.version", { version: rule.digest.slice(0, 12) })];
  return html`<div class="cds-card tone-${TONES[indicator]}">
    <h4>${tag(t(`cds.${indicator}`), TONES[indicator])} <span lang="en">${summary}</span></h4>
    ${paragraphs.map((text) => html`<p lang="en">${text}</p>`)}
    <p class="soft">${sources.map((text) => html`${text}<br>`)}${t("cds.rule", { rule: version.filter(Boolean).join(", ") })}</p>
  </div>`;
}
