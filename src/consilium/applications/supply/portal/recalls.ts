// Recalls: the recalled lots that the institution holds or has dispensed, and the next step for each.

import { html, nothing } from "lit";
import { actionButton, formatDate, t, tag, type Tone, worklist } from "consilium-web/portal/parts/kit.ts";
import { LotPage } from "./lot-page.ts";
import { lotColumns, lotTitle, quantityColumn, quantityText, type ShelfLot } from "./lots.ts";

interface RecalledLot extends ShelfLot {
  recalled_on: string;
  recalled_by: string;
  reach: "patients" | "pharmacies";
  reported: string | null;
}

type Step = "pull" | "report" | "dispose" | "done";

/** The steps in order of urgency. */
const TONES: Record<Step, Tone> = { pull: "bad", report: "warning", dispose: "info", done: "good" };

function nextStep(lot: RecalledLot): Step {
  if (Number(lot.quantity) > 0) return "pull";
  if (lot.reported === null || Number(lot.reported) < Number(lot.quarantined)) return "report";
  return Number(lot.quarantined) > 0 ? "dispose" : "done";
}

const urgency = (lot: RecalledLot): number => Object.keys(TONES).indexOf(nextStep(lot));
const stepText = (lot: RecalledLot): string => t(`recalls.step.${nextStep(lot)}`);
const stepTag = (lot: RecalledLot): unknown => tag(stepText(lot), TONES[nextStep(lot)]);

class RecallsPage extends LotPage<RecalledLot> {
  protected readonly pageName = "recalls";

  protected list(): unknown {
    const columns = lotColumns<RecalledLot>(
      { label: t("recalls.on"), type: "date", value: (lot) => lot.recalled_on },
      quantityColumn(t("recalls.toPull"), (lot) => lot.quantity),
      quantityColumn(t("stock.dispensed"), (lot) => lot.dispensed),
      { label: t("recalls.next"), filter: true, value: stepText, render: stepTag },
      { ...quantityColumn<RecalledLot>(t("stock.inQuarantine"), (lot) => lot.quarantined), exportOnly: true },
      { label: t("recalls.by"), value: (lot) => lot.recalled_by, exportOnly: true },
    );
    return worklist<RecalledLot>({
      name: "recalls", caption: t("recalls.title"), empty: t("recalls.none"), rows: this.lots.toSorted((a, b) => urgency(a) - urgency(b)),
      key: (lot) => lot.lot_id, href: (lot) => `#/recalls/${lot.lot_id}`,
      columns: columns.map((column) => (column.label === t("stock.expiry") ? { ...column, exportOnly: true } : column)),
    });
  }

  protected facts(lot: RecalledLot): [string, unknown][] {
    return [
      [t("recalls.recall"), t("recalls.byOn", { name: lot.recalled_by, date: formatDate(lot.recalled_on) })],
      [t("recalls.reach"), t(`recalls.reach.${lot.reach}`)],
      [t("recalls.response"), lot.reported === null ? t("recalls.notReported") : t("recalls.reportedQuantity", { quantity: quantityText(lot.reported, lot.unit) })],
      [t("recalls.next"), stepTag(lot)],
    ];
  }

  protected extras(lot: RecalledLot): unknown {
    if (nextStep(lot) !== "report") return nothing;
    return html`<div class="stock-actions">${actionButton({
      label: t("recalls.report"),
      style: "primary",
      run: async (key) => {
        await this.report(lot, key);
        await this.refresh(t("recalls.reported", { lot: lotTitle(lot) }));
      },
    })}</div>`;
  }
}
customElements.define("cs-recalls", RecallsPage);
