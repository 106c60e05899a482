// <cs-reconciliation> compares the medicines before the latest hospital stay with today's. The prescriber confirms each line.

import { html, nothing } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { repeat } from "lit/directives/repeat.js";
import { type MedicationChange, medicationChanges } from "consilium-web/clinical/medication-changes.ts";
import { lastDischarge } from "consilium-web/clinical/stays.ts";
import { type ChartContext, contextOf, type PortalItem, type PortalRecord } from "consilium-web/portal/chart/context.ts";
import type { ChartPage } from "consilium-web/portal/chart/extensions.ts";
import { itemHeading } from "consilium-web/portal/chart/lines.ts";
import { availabilityNote, entryList, unconfirmedItems } from "consilium-web/portal/chart/lists.ts";
import { actionButton, t, tag } from "consilium-web/portal/parts/kit.ts";
import { locale } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import { SourceController } from "consilium-web/portal/records/controller.ts";
import { type DecisionKind, decisionsFor, needsConfirmation, sendDecision } from "./decision-form.ts";
import { post } from "./requests.ts";

type Change = MedicationChange<PortalRecord>;

export const RECONCILIATION_PANEL = "reconcile";

/** Describes what a confirmation covers, so that a line which changes afterwards must be confirmed again. */
const stateOf = ({ medication, value }: PortalItem): string =>
  JSON.stringify([value, medication?.isPaused, medication?.denial?.recordId, [...new Set(medication?.shown.map(({ title }) => title))]]);

class Reconciliation extends Part {
  static override properties = { page: { attribute: false } };
  declare page: ChartPage;
  protected readonly controller = new SourceController(this, () => this.page.source);
  #described?: { records: unknown; context: ChartContext };
  /** The confirmed states and the open forms, by the keys of their lines. */
  readonly #confirmedStates = new Map<string, string>();
  readonly #forms = new Map<string, { kind: DecisionKind; item: PortalItem }>();
  /** The rows in the order in which they first appeared. A row stays in its place after a decision. */
  readonly #rows = new Map<string, Change>();
  /** A line's own key changes when it becomes a past one, so each record remembers the key of its row. */
  readonly #keysByRecord = new Map<unknown, string>();

  #keyOf({ entries, key }: PortalItem): string {
    const ids = entries.map(({ record }) => record.resource.id);
    const rowKey = ids.map((id) => this.#keysByRecord.get(id)).find(Boolean) ?? `${this.#keysByRecord.size} ${key}`;
    for (const id of ids) this.#keysByRecord.set(id, rowKey);
    return rowKey;
  }

  /** Updates the rows if the chart has changed. */
  #context(): ChartContext {
    const { source } = this.page;
    if (this.#described?.records === source.records) return this.#described.context;
    const context = contextOf(source, source.records, false);
    const { chart } = context;
    const stay = lastDischarge(chart);
    const changes = stay ? medicationChanges(chart, stay.startMs, { locale: locale(), audience: "clinician" })
      : chart.medications.current.map((after): Change => ({ kind: "unchanged", after }));
    const stoppedHere = chart.medications.past.filter((item) => this.#forms.has(this.#keyOf(item))).map((after): Change => ({ kind: "stopped", after }));
    const rows = new Map([...stoppedHere, ...changes].map((change) => [this.#keyOf(change.after), change]));
    for (const key of this.#rows.keys()) if (!rows.has(key)) this.#rows.delete(key);
    for (const [key, change] of rows) this.#rows.set(key, change);
    this.#described = { records: source.records, context };
    return context;
  }

  override render(): unknown {
    if (this.page.source.loading && !this.#described) return html`<p class="busy" role="status">${t("shell.loading")}</p>`;
    const context = this.#context();
    const { chart } = context;
    const stay = lastDischarge(chart);
    const letters = stay ? chart.category("documents").filter(({ source, sortMs }) => source === stay.source && sortMs >= stay.startMs) : [];
    const openCount = [...this.#rows].filter(([key, { after }]) => this.#confirmedStates.get(key) !== stateOf(after)).length;
    return html`<p>${stay ? t("reconcile.stay", { institution: context.sourceName(stay.source), start: new Date(stay.startMs) }) : t("reconcile.noStay")}</p>
      ${letters.length ? html`<p>${t("reconcile.letters")}</p>${entryList(context, letters)}` : nothing}
      <ul class="reconciliation">${repeat(this.#rows, ([key]) => key, ([key, change]) => this.#row(context, key, change, Boolean(stay)))}</ul>
      ${unconfirmedItems(context, chart.medications.unconfirmed)}
      <p class="availability">${availabilityNote(context, "medications", !this.#rows.size)}</p>
      <p role="status">${openCount ? t("reconcile.open", { count: openCount }) : nothing}</p>
      ${openCount ? nothing : actionButton({ label: t("reconcile.finish"), style: "primary", run: (key) => this.#finish(key) })}`;
  }

  #row(context: ChartContext, key: string, { kind, before, after }: Change, hasStay: boolean): unknown {
    const openForm = this.#forms.get(key);
    const button = (decision: DecisionKind): unknown => html`<button class="link" aria-label="${t(`decide.${decision}`)}: ${after.title}"
      @click=${() => this.#open(key, decision, after)}>${t(`decide.${decision}`)}</button>`;
    const label = t(kind === "stopped" ? "reconcile.confirmStop" : kind === "stop-reported" || kind === "omitted" ? "reconcile.continue" : "decide.confirm");
    return html`<li data-change=${kind}>
      ${hasStay ? html`<div><span class="meta">${t("reconcile.before")}</span>
        ${before ? html`<bdi class="name-of">${before.title}</bdi><bdi class="value">${before.value}</bdi>` : t("reconcile.absent")}</div>` : nothing}
      <div><span class="meta">${t("reconcile.now")} ${hasStay ? tag(t(`reconcile.${kind}`), kind === "unchanged" ? "neutral" : "warning") : nothing}</span>
        ${itemHeading(context, after)}</div>
      <div class="line-buttons">${this.#confirmedStates.get(key) === stateOf(after) ? html`<b tabindex="-1" data-row=${key}>${t("reconcile.confirmed")}</b>`
        : actionButton({ label, subject: after.title, style: "second", run: (requestKey) => this.#confirm(key, kind, after, requestKey) })}
        ${decisionsFor(after).map(button)}</div>
      ${openForm ? keyed(openForm, html`<cs-medication-decision .page=${this.page} .item=${openForm.item} .kind=${openForm.kind}
        @decided=${() => this.#markConfirmed(key)}></cs-medication-decision>`) : nothing}</li>`;
  }

  #open(key: string, kind: DecisionKind, item: PortalItem): void {
    this.#forms.set(key, { kind, item });
    this.requestUpdate();
  }

  async #confirm(key: string, kind: Change["kind"], item: PortalItem, requestKey: string): Promise<void> {
    // The hospital's record does not end other institutions' prescriptions, so the prescriber repeats the stop.
    if (kind === "stopped" && item.medication?.decision?.kind !== "stop") return this.#open(key, "stop", item);
    if (kind !== "stopped" && needsConfirmation(item)) {
      await sendDecision(this.page, item.entry, { kind: "confirm" }, requestKey);
      await this.page.source.refresh();
    }
    this.#markConfirmed(key);
    await this.updateComplete;
    this.querySelector<HTMLElement>(`[data-row="${CSS.escape(key)}"]`)?.focus();
  }

  #markConfirmed(key: string): void {
    this.#context();
    const change = this.#rows.get(key);
    if (change) this.#confirmedStates.set(key, stateOf(change.after));
    this.requestUpdate();
  }

  async #finish(key: string): Promise<void> {
    const { page } = this;
    await post(page.shift, page.source.purpose, "reviews", { patient: page.patient }, key);
    await page.source.refresh();
    page.closePanel(RECONCILIATION_PANEL, t("reconcile.done"));
  }
}
customElements.define("cs-reconciliation", Reconciliation);
