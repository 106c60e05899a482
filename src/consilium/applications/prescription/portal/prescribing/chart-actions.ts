// The prescriber's buttons in a chart: Prescribe in the banner, and Refill and Cancel on a medication's line.

import { html, nothing } from "lit";
import { keyed } from "lit/directives/keyed.js";
import type { PortalEntry, PortalItem } from "consilium-web/portal/chart/context.ts";
import type { ChartExtension, ChartPage, PanelValues } from "consilium-web/portal/chart/extensions.ts";
import { actionButton, t } from "consilium-web/portal/parts/kit.ts";
import { permissionsOf } from "consilium-web/portal/parts/permissions.ts";
import "./chart-panel.ts";
import { post } from "./requests.ts";

const ORDER_SYSTEM = "urn:consilium:prescription:order";

interface ChartOrder {
  id?: string;
  status?: string;
  intent?: string;
  identifier?: { system?: string; value?: string }[];
}

const orderOf = (entry: PortalEntry): ChartOrder => entry.record.resource as ChartOrder;

/** Returns the confirmed orders on a line, with the one that the line shows first. */
const ordersOf = (item: PortalItem): PortalEntry[] => [...new Set([item.entry, ...item.entries])].filter((entry) =>
  entry.type === "MedicationRequest" && entry.confirmed && !entry.voided && !entry.negated &&
  orderOf(entry).intent?.endsWith("order") && orderOf(entry).status !== "draft");

/** Returns the id by which the institution can cancel one of its own open prescriptions. */
function cancellableId(page: ChartPage, entry: PortalEntry): string | undefined {
  const { status = "", identifier = [] } = orderOf(entry);
  const isOpen = entry.source === page.shift.institution && ["active", "on-hold"].includes(status);
  return isOpen ? identifier.find(({ system }) => system === ORDER_SYSTEM)?.value : undefined;
}

function lineButtons(page: ChartPage, item: PortalItem): unknown {
  const orders = ordersOf(item);
  if (!orders.length) return nothing;
  const cancellable = Object.fromEntries(orders.flatMap((entry) => {
    const id = cancellableId(page, entry);
    return id ? [[id, [entry.title, entry.value, (entry.date ?? entry.recorded).day].filter(Boolean).join(", ")]] : [];
  }));
  const button = (label: string, run: () => void): unknown =>
    html`<button class="link" aria-label="${label}: ${item.title}" @click=${run}>${label}</button>`;
  return html`<p class="linked line-buttons">
    ${button(t("prescribe.refill"), () => page.openPanel("refill", { order: `MedicationRequest/${orderOf(orders[0]).id}`, medication: item.title }))}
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
  return {
    actions: () => [
      { id: "prescribe", label: t("prescribe.nav"), panel: panel("prescribe") },
      { id: "refill", label: t("prescribe.refill"), isHidden: true, panel: panel("refill") },
      { id: "cancel-prescription", label: t("prescribe.cancel"), isHidden: true, panel: (values) => cancelPanel(page, values) },
    ],
    itemActions: (item) => lineButtons(page, item),
  };
}
