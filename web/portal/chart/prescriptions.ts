// Collects the medications that applications keep outside the chart, so that the patient sees one list.

import type { Session } from "../../client/session.js";
import { running } from "../areas.js";
import type { PersonStorage } from "../home.js";
import { hookLoaders, type Prescriptions } from "../parts/hooks.ts";

/** Loads the prescriptions of the person whom `home` is about, from every application that the network runs. */
export async function loadPrescriptions(session: Session, home: PersonStorage): Promise<Prescriptions> {
  const names = await running(session);
  const lists = await Promise.all(hookLoaders("medications").filter(({ name }) => names.has(name))
    .map(async ({ load }) => (await load()).loadPrescriptions(session, home)));
  return { records: lists.flatMap(({ records }) => records), isIncomplete: lists.some((list) => list.isIncomplete),
    unavailable: () => lists.map((list) => list.unavailable()) };
}
