// Adds prescribing to the chart of an accredited prescriber (web/portal/chart/extensions.ts).

import type { ChartExtension, ChartPage } from "consilium-web/portal/chart/extensions.ts";
import { may } from "./acting.js";

export async function extendChart(page: ChartPage): Promise<ChartExtension | null> {
  const { session, practitioner } = page.shift;
  if (!(await may(session, practitioner, "prescribe"))) return null;
  return (await import("./prescribing/chart-actions.ts")).chartActions(page);
}
