// Adds "Send a message" to a clinician's chart (web/portal/chart/extensions.ts).

import { html } from "lit";
import type { ChartExtension, ChartPage } from "consilium-web/portal/chart/extensions.ts";
import { t } from "consilium-web/portal/parts/language.js";
import { permissionsOf } from "consilium-web/portal/parts/permissions.ts";

export async function extendChart(page: ChartPage): Promise<ChartExtension | null> {
  const { shift } = page;
  if (!(await permissionsOf(shift)).has("messages.answer")) return null;
  await import("./staff/chart-panel.ts");
  const panel = (): unknown => html`<cs-chart-message .session=${shift.session} .shift=${shift} .page=${page}></cs-chart-message>`;
  return { actions: () => [{ id: "message", label: t("inbox.sendMessage"), panel }] };
}
