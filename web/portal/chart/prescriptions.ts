// Collects the medications that applications keep outside the chart, so that the patient sees one list.
//
// An application's `index.js` names its module: `medications: () => import("./medications.ts")`.

import applications from "consilium:applications";
import type { Session } from "../../client/session.js";
import { running } from "../areas.js";
import type { PersonStorage } from "../home.js";
import type { PortalRecord } from "./context.ts";

export interface Prescriptions {
  records: PortalRecord[];
  /** Renders the prescriptions whose content could not be loaded. */
  unavailable(): unknown;
}

/** What an application's `medications` module exports. */
export interface MedicationsModule {
  loadPrescriptions(session: Session, home: PersonStorage): Promise<Prescriptions>;
}

/** Loads the prescriptions of the person whom `home` is about, from every application that the network runs. */
export async function loadPrescriptions(session: Session, home: PersonStorage): Promise<Prescriptions> {
  const providers = applications.filter(({ areas }) => areas.medications);
  const names = providers.length ? await running(session) : new Set();
  const found = await Promise.all(providers.filter(({ name }) => names.has(name)).map(async ({ areas }) =>
    (await areas.medications?.())?.loadPrescriptions(session, home)));
  return { records: found.flatMap((one) => one?.records ?? []), unavailable: () => found.map((one) => one?.unavailable()) };
}
