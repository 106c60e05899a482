// Opens a patient's chart from another page. The panel's values stay in memory, so they never reach the browser's history.

import type { PanelValues } from "./extensions.ts";

/** This id opens no side panel. The summary then starts with the records whose ids the value `records` lists, separated by commas. */
export const RECORDS_PANEL = "records";

const pendingPanels = new WeakMap<object, { patient: string; id: string; values: PanelValues }>();

/** Makes a patient's chart start with the panel of one of its actions, such as "prescribe". Call it before following a link there. */
export function requestPanel(shift: object, patient: string, id: string, values: PanelValues = {}): void {
  pendingPanels.set(shift, { patient, id, values });
}

/** Opens a patient's chart together with a panel. */
export function openChart(shift: object, patient: string, id: string, values: PanelValues = {}): void {
  requestPanel(shift, patient, id, values);
  location.hash = `#/chart/${patient}`;
}

/** Returns the panel that another page has requested for this patient's chart. A second call returns nothing. */
export function takePanel(shift: object, patient: string): { id: string; values: PanelValues } | undefined {
  const panel = pendingPanels.get(shift);
  pendingPanels.delete(shift);
  return panel?.patient === patient ? panel : undefined;
}
