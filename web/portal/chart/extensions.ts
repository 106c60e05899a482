// Lets applications add actions, side panels and notices to a clinician's chart.
//
// An application names its module in `index.js`, as in `chart: () => import("./chart.ts")`. That module exports `extendChart`.

import applications from "consilium:applications";
import { running } from "../areas.js";
import type { ClinicianSource } from "../records/clinician-source.ts";
import type { Shift } from "../shift/shift.js";
import type { PortalChart, PortalItem } from "./context.ts";

/** The values with which a panel starts, such as the message that asked for a refill. */
export type PanelValues = Readonly<Record<string, string>>;

/** The chart page, as an extension and its panels see it. */
export interface ChartPage {
  readonly shift: Shift;
  readonly source: ClinicianSource;
  /** The chart as the page shows it, or null until it has loaded. */
  readonly chart: PortalChart | null;
  /** The patient's account. */
  readonly patient: string;
  /** The name in the banner. It is empty if the institution does not know the name. */
  readonly patientName: string;
  /** The FHIR Reference to the patient's open Encounter, which notes and orders copy. It is null outside a visit. */
  readonly encounter: object | null;
  /** Opens an action's panel beside the chart. Other panels stay open, so a clinician can write during a video visit. */
  openPanel(id: string, values?: PanelValues): void;
  /** Closes a panel. The page shows `confirmation` under the banner. */
  closePanel(id: string, confirmation?: string): void;
  /** Renders the page again after an extension's actions, notice or Encounter have changed. */
  requestUpdate(): void;
}

export interface ChartAction {
  id: string;
  /** The text of the button in the banner, and the heading of the panel. */
  label: string;
  /** If true, neither the banner nor its menu has a button, and only `openPanel` opens the panel. */
  isHidden?: boolean;
  /** If true, the side navigation opens the panel while the chart is readable. */
  hasLink?: boolean;
  panel(values: PanelValues): unknown;
}

/** The page calls these functions whenever it renders, so they must be fast and must not send requests. */
export interface ChartExtension {
  actions?(): ChartAction[];
  /** Renders a message under the banner. */
  notice?(): unknown;
  /** Renders the patient's current appointments for the banner, the next one first. */
  visits?(): unknown[];
  /** Renders buttons on a line of the medication, allergy, problem or immunization list. With `isBrief`, only one button fits. */
  itemActions?(item: PortalItem, isBrief?: boolean): unknown;
  /** Returns the FHIR Reference to the patient's open Encounter, or null. */
  encounter?(): object | null;
}

/** What an application's `chart` module exports. */
export interface ChartModule {
  /** Returns the application's additions to one chart, or null if the user has no use for them. It also adds its own texts. */
  extendChart(page: ChartPage): Promise<ChartExtension | null>;
}

/** Loads the extensions of the applications that the network runs. An extension that fails does not affect the others. */
export async function loadExtensions(page: ChartPage): Promise<{ extensions: ChartExtension[]; error: unknown }> {
  const names = await running(page.shift.session);
  const providers = applications.filter(({ name, areas }) => areas.chart && names.has(name));
  const results = await Promise.allSettled(providers.map(async ({ areas }) => (await areas.chart?.())?.extendChart(page)));
  return {
    extensions: results.flatMap((result) => (result.status === "fulfilled" && result.value ? [result.value] : [])),
    error: results.find((result) => result.status === "rejected")?.reason,
  };
}
