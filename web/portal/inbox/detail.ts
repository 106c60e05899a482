// Shows the selected item next to its patient's banner, medicines and problems. The chart's page supplies the records and the
// forms, so the same checks apply, and the patient's log records a read of her chart.

import { html, nothing, type PropertyDeclarations, type TemplateResult } from "lit";
import { keyed } from "lit/directives/keyed.js";
import type { KnownIdentity } from "../chart/banner.ts";
import { ClinicianPage } from "../chart/clinician-page.ts";
import type { ChartContext } from "../chart/context.ts";
import { entryDetails } from "../chart/entry.ts";
import { answersLine, failureCode } from "../chart/workspace/answers.ts";
import { medicinesCard, problemsCard } from "../chart/workspace/cards.ts";
import { clockAt, criticalBadge, dayAt } from "../chart/workspace/marks.ts";
import { menu } from "../parts/dropdown.ts";
import { detailsAndContacts, patientBanner } from "../chart/workspace/patient-banner.ts";
import { StaffChart } from "../chart/workspace/staff-chart.ts";
import type { WorkspaceAdditions } from "../chart/workspace/workspace.ts";
import { has } from "../parts/language.js";
import { short } from "../parts/names.js";
import type { Shift } from "../shift/shift.js";
import type { Item } from "./api.ts";
import { chartLink, isResult, patientText, timeOf, titleOf, valuesOf } from "./item.ts";
import { t } from "./texts.ts";
import { valuesTable } from "./values.ts";

/** These actions have a button, and a menu has the others. */
const MAIN_ACTIONS = ["reconcile", "order", "message"];

export interface Selection {
  item: Item;
  /** The same patient's other open items. */
  others: Item[];
  select(item: Item): void;
}

function itemHeader(item: Item): TemplateResult {
  const { source, team, clinician, acknowledged_by: person, acknowledged_ms: acknowledgedMs } = item;
  const values = valuesOf(item);
  const timeMs = Math.max(...values.map((part) => timeOf(item, part)));
  const details = [
    isResult(item) && timeMs && t("today.taken", { when: clockAt(timeMs) }), t("today.arrived", { when: clockAt(item.changed_ms) }), source?.name,
    item.review_item && t("today.reviewItem", { id: String(item.review_item) }),
    team && (team.name ? t("today.team", { name: team.name }) : t("today.allClinicians")),
    team && clinician?.name && t("today.firstFor", { name: clinician.name }),
    person && acknowledgedMs && t("today.acknowledgedBy", { name: person.name || short(person.id), when: clockAt(acknowledgedMs) }),
  ];
  return html`<header><h3><bdi>${titleOf(item)}</bdi></h3><span class="meta">${isResult(item) && values.length > 1 ? t("today.allValues", { count: values.length }) : nothing}</span>
    <span class="meta duty">${t(item.is_responsible ? "today.responsible" : "today.informed")}</span><p class="meta">${details.filter(Boolean).join(" · ")}</p></header>
    ${has(`today.explanation.${item.kind}`) ? html`<p>${t(`today.explanation.${item.kind}`)}</p>` : nothing}`;
}

/** Renders an item. A letter or a report also shows its record, once the chart has loaded. */
function itemContent(item: Item, context?: ChartContext): TemplateResult {
  const entries = valuesOf(item).flatMap(({ record }) => context?.chart.entry(record) ?? []).filter(({ type }) => type !== "Observation");
  return html`${itemHeader(item)}${keyed(JSON.stringify([item.id, item.parts]), valuesTable(item, context))}
    ${entries.map((entry) => html`<div class="lines item-record"><div class="details">${entryDetails(context!, entry, false)}</div></div>`)}
    ${item.link.startsWith("#/") ? html`<p><a class="button ${item.application ? "" : "second"}" href=${item.link}>${t("today.openItem")}</a></p>` : nothing}`;
}

class ItemLayout extends StaffChart {
  static override properties: PropertyDeclarations = { selection: { attribute: false }, additions: { attribute: false }, isWriting: { state: true },
    isLoadingNote: { state: true } };
  declare selection: Selection;
  declare additions: WorkspaceAdditions;
  declare isWriting: boolean;
  declare isLoadingNote: boolean;

  override willUpdate(): void {
    super.willUpdate();
    const { itemActions } = this.additions;
    if (this.context.itemActions !== itemActions) this.context = { ...this.context, itemActions };
  }

  /** The note's field appears once any earlier draft has loaded. Until then, a provisional field takes what the doctor types. */
  async #startNote(): Promise<void> {
    const section = this.querySelector(".item-note")!;
    const changes = new MutationObserver(() => {
      const field = section.querySelector<HTMLTextAreaElement>("cs-note textarea");
      if (!field) return;
      changes.disconnect();
      const typedText = section.querySelector<HTMLTextAreaElement>(".early-note")?.value;
      if (typedText) {
        field.value = [field.value, typedText].filter(Boolean).join("\n");
        field.dispatchEvent(new Event("input", { bubbles: true }));
      }
      this.isLoadingNote = false;
      field.focus();
      field.scrollIntoView({ block: "nearest" });
    });
    changes.observe(section, { childList: true, subtree: true });
    [this.isWriting, this.isLoadingNote] = [true, true];
    await this.updateComplete;
    section.querySelector<HTMLElement>(".early-note")?.focus();
  }

  #actions(): unknown {
    const { actions = [], openPanels, openPanel } = this.additions;
    const note = actions.find(({ id, isHidden }) => id === "note" && !isHidden);
    const offered = actions.filter((action) => action !== note && (!action.isHidden || (note && MAIN_ACTIONS.includes(action.id))));
    const main = MAIN_ACTIONS.flatMap((id) => offered.find((action) => action.id === id) ?? []);
    const others = offered.filter((action) => !main.includes(action));
    const button = (id: string, label: string, style: string) =>
      html`<button class=${style} aria-expanded=${Boolean(openPanels?.includes(id))} @click=${() => openPanel?.(id)}>${label}</button>`;
    return html`<div class="item-actions">${main.map(({ id, label }) => button(id, id === "reconcile" ? t("today.reviewMedicines") : label, "second"))}
        ${others.length ? menu(t("workspace.more"), others.map(({ id, label }) => button(id, label, "quiet")), "button second") : nothing}</div>
      ${note ? html`<div class="item-note">${this.isWriting ? html`${note.panel({})}
        ${this.isLoadingNote ? html`<textarea class="early-note" aria-label=${t("today.note")}></textarea>` : nothing}` : html`<p><b>${t("today.note")}</b> <span class="soft">${t("today.optional")}</span></p>
        <button class="write-note" @click=${() => this.#startNote()}>${t("today.writeNote")}</button>`}</div>` : nothing}`;
  }

  #patientContext(): TemplateResult {
    const { context, selection: { others, select } } = this;
    const otherItem = (item: Item) => html`<li><button class="link" @click=${() => select(item)}><bdi>${titleOf(item)}</bdi></button>
      ${item.rank === "critical" ? criticalBadge() : item.rank === "abnormal" ? html`<span class="badge warning">${t("today.rank.abnormal")}</span>`
        : html`<span class="meta">${dayAt(timeOf(item, item.parts[0]) || item.changed_ms)}</span>`}</li>`;
    return html`${detailsAndContacts(context, this.known)}
      ${others.length ? html`<section class="other-items"><h3>${t("today.otherItems")}</h3><ul>${others.map(otherItem)}</ul></section>` : nothing}
      ${medicinesCard(context)}${problemsCard(context)}`;
  }

  override render(): TemplateResult {
    const { context, source, selection: { item }, additions: { side, notice } } = this;
    const needsReason = failureCode(source) === "gateway.reason_required";
    const hasRecords = !needsReason && failureCode(source) !== "policy.denied";
    return html`<div class="item-banner">${patientBanner(context, this.known, chartLink(source.shift, item), hasRecords)}
        ${needsReason ? html`<p class="soft">${t("today.needsReason")}</p>` : answersLine(context)}${notice}</div>
      <div class="item-columns"><section class="item-content" tabindex="0" aria-label=${titleOf(item)}>${itemContent(item, context)}${this.#actions()}</section>
        ${side ? html`<div class="side-panels">${side}</div>` : nothing}
        ${hasRecords ? html`<section class="item-context" id="chart-panel" tabindex="0" aria-label=${t("today.context")} ?hidden=${Boolean(side)}>${this.#patientContext()}</section>` : nothing}</div>`;
  }
}
customElements.define("cs-item-layout", ItemLayout);

class ItemChart extends ClinicianPage {
  static override properties = { selection: { attribute: false } };
  declare selection: Selection;
  protected override readonly isRequested = false;

  protected override layout(known: KnownIdentity, additions: WorkspaceAdditions): TemplateResult {
    return html`<cs-item-layout .source=${this.source} .known=${known} .additions=${additions} .selection=${this.selection} @described=${this.described}></cs-item-layout>`;
  }
}
customElements.define("cs-item-chart", ItemChart);

/** Renders the selected item. Each patient gets new elements, so a form or a note can never pass to the next patient. */
export function itemDetail(shift: Shift, selection: Selection): unknown {
  const { item } = selection;
  if (item.patient.id) return keyed(item.patient.id, html`<cs-item-chart .shift=${shift} .path=${[item.patient.id]} .selection=${selection}></cs-item-chart>`);
  return html`<div class="item-banner"><h2>${patientText(item)}</h2></div>
    <div class="item-columns"><section class="item-content" tabindex="0" aria-label=${titleOf(item)}>${itemContent(item)}</section></div>`;
}
