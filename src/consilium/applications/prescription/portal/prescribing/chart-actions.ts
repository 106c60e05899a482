// The prescriber's buttons in a chart: Prescribe in the banner, the review of the medicines, and those on a medication's line.

import { html, nothing } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { awaitsReview } from "consilium-web/clinical/stays.ts";
import type { PortalEntry, PortalItem } from "consilium-web/portal/chart/context.ts";
import type { ChartExtension, ChartPage, PanelValues } from "consilium-web/portal/chart/extensions.ts";
import { actionButton, t } from "consilium-web/portal/parts/kit.ts";
import { permissionsOf } from "consilium-web/portal/parts/permissions.ts";
import "./chart-panel.ts";
import { type DecisionKind, decisionsFor, needsConfirmation, sendDecision } from "./decision-form.ts";
import { openRefill, orderOf, ordersOf } from "./line-orders.ts";
import { RECONCILIATION_PANEL } from "./reconciliation.ts";
import { post } from "./requests.ts";

const ORDER_SYSTEM = "urn:consilium:prescription:order";

/** Returns the id by which the institution can cancel one of its own open prescriptions. */
function cancellableId(page: ChartPage, entry: PortalEntry): string | undefined {
  const { status = "", identifier = [] } = orderOf(entry);
  const isOpen = entry.source === page.shift.institution && ["active", "on-hold"].includes(status);
  return isOpen ? identifier.find(({ system }) => system === ORDER_SYSTEM)?.value : undefined;
}

function lineButtons(page: ChartPage, item: PortalItem, openDecision: (item: PortalItem, kind: DecisionKind) => void, isBrief = false): unknown {
  const orders = ordersOf(item);
  const kinds = decisionsFor(item);
  if (isBrief && kinds.includes("stop")) {
    return html`<button class="second" aria-label="${t("decide.stop")}: ${item.title}" @click=${() => openDecision(item, "stop")}>${t("decide.stop")}</button>`;
  }
  if (isBrief || (!orders.length && !kinds.length)) return nothing;
  const confirm = async (key: string): Promise<void> => {
    await sendDecision(page, item.entry, { kind: "confirm" }, key);
    await page.source.refresh();
    page.closePanel("decision", t("decide.confirm.done", { medication: item.title }));
  };
  const cancellable = Object.fromEntries(orders.flatMap((entry) => {
    const id = cancellableId(page, entry);
    return id ? [[id, [entry.title, entry.value, (entry.date ?? entry.recorded).day].filter(Boolean).join(", ")]] : [];
  }));
  const button = (label: string, run: () => void): unknown =>
    html`<button class="link" aria-label="${label}: ${item.title}" @click=${run}>${label}</button>`;
  return html`<p class="linked line-buttons">
    ${orders.length ? button(t("prescribe.refill"), () => openRefill(page, orders[0])) : nothing}
    ${kinds.map((kind) => button(t(`decide.${kind}`), () => openDecision(item, kind)))}
    ${kinds.length && needsConfirmation(item)
      ? actionButton({ label: t(item.medication?.denial ? "reconcile.continue" : "decide.confirm"), subject: item.title, run: confirm }) : nothing}
    ${Object.keys(cancellable).length ? button(t("prescribe.cancel"), () => page.openPanel("cancel-prescription", cancellable)) : nothing}</p>`;
}

/** Asks before cancelling. `descriptions` has a line's open prescriptions by their ids. */
function cancelPanel(page: ChartPage, descriptions: PanelValues): unknown {
  const cancel = async (order: string): Promise<void> => {
    await post(page.shift, page.source.purpose, "cancellations", { patient: page.patient, order });
    await page.source.refresh();
    page.closePanel("cancel-prescription", t("prescribe.cancelled", { order: descriptions[order] }));
  };
  return html`<p>${t("prescribe.cancel.effect")}</p>${Object.entries(descriptions).map(([order, description]) => html`<p><b>${description}</b></p>
    ${actionButton({ label: t("prescribe.cancel.confirm"), subject: description, style: "danger", run: () => cancel(order) })}`)}`;
}

export async function chartActions(page: ChartPage): Promise<ChartExtension> {
  if (!(await permissionsOf(page.shift)).has("prescription.prescribe")) {
    return { actions: () => [{ id: "prescribe", label: t("prescribe.nav"), panel: () => html`<p>${t("prescribe.needsRole")}</p>` }] };
  }
  // Other values start another order, so nothing of one medication's form can remain in the next.
  const panel = (id: string) => (values: PanelValues): unknown =>
    keyed(values, html`<cs-chart-prescribing .page=${page} .panelId=${id} .values=${values}></cs-chart-prescribing>`);
  let decision: { item: PortalItem; kind: DecisionKind } | undefined;
  const openDecision = (item: PortalItem, kind: DecisionKind): void => {
    decision = { item, kind };
    page.openPanel("decision");
  };
  const decisionPanel = (): unknown =>
    decision && keyed(decision, html`<cs-medication-decision .page=${page} .item=${decision.item} .kind=${decision.kind}></cs-medication-decision>`);
  return {
    actions: () => [
      { id: "decision", label: t(`decide.${decision?.kind ?? "stop"}`), isHidden: true, panel: decisionPanel },
      {
        id: RECONCILIATION_PANEL, label: t(page.chart && awaitsReview(page.chart) ? "reconcile.due" : "reconcile.title"), isHidden: true,
        panel: () => html`<cs-reconciliation .page=${page}></cs-reconciliation>`,
      },
      { id: "prescribe", label: t("prescribe.nav"), panel: panel("prescribe") },
      { id: "refill", label: t("prescribe.refill"), isHidden: true, panel: panel("refill") },
      { id: "cancel-prescription", label: t("prescribe.cancel"), isHidden: true, panel: (values) => cancelPanel(page, values) },
    ],
    itemActions: (item, isBrief) => lineButtons(page, item, openDecision, isBrief),
  };
}
