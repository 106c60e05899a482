// Reads what an account has withheld, and carries out a plan for it.

import { EVERYBODY } from "../../client/blocks.ts";
import { chartOf } from "../../client/chart.js";
import { replaceConsents } from "../../client/conditional-consents.ts";
import { FOREVER } from "../../client/consents.js";
import type { ChartLinks } from "../../client/record-links.ts";
import { familyOf, readOwn } from "../../client/record-parts.ts";
import type { Session } from "../../client/session.js";
import { conditionsOf } from "../export/conditions.ts";
import { type Denial, packed } from "./conditions.ts";
import type { Plan } from "./plans.ts";
import { READ_TYPES, type Resource, typeOf } from "./stays.ts";

/** Every purpose except the patient's own requests. */
const WITHHELD_PURPOSES = ["HMARKT", "HOPERAT", "HPAYMT", "HRESCH", "PUBHLTH", "TREAT"];

interface Provision {
  depth: number;
  effect: string;
  actors: string[] | null;
  purposes: string[] | null;
  compartments: string[] | null;
  not_before: number;
  not_after: number | bigint;
  conditional: boolean;
}

const provisionAt = (index: number): Provision =>
  ({ depth: Math.min(index, 1), effect: "deny", actors: null, purposes: WITHHELD_PURPOSES, compartments: null, not_before: 0, not_after: FOREVER, conditional: true });

const isWithholding = (provisions: Provision[]): boolean => provisions.every((provision, index) =>
  Object.entries(provisionAt(index)).every(([field, value]) => String(provision[field as keyof Provision]) === String(value)));

/** Returns the conditions of the account's withholding denials, and the number of places that her consents take. */
export async function denialsOf(session: Session): Promise<{ denials: Map<string, Denial>; usedCount: number }> {
  const consentIds: string[] = (await session.state("grants", session.identity, EVERYBODY))?.consents ?? [];
  const found = await Promise.all(consentIds.map(async (id): Promise<[string, Denial][]> => {
    const consent = await session.state("consent", id);
    if (consent?.granted_by !== session.identity || !isWithholding(consent.provisions)) return [];
    try {
      return [[id, await conditionsOf(session, id, consent.obligations, null)]];
    } catch (error) {
      if ((error as { code?: string }).code !== "sealing.wrong_key") throw error;
      return []; // A lost key encrypted them, so they stay as they are.
    }
  }));
  return { denials: new Map(found.flat()), usedCount: consentIds.length };
}

export async function wholeChart(session: Session): Promise<ChartLinks> {
  const recordIds = (await chartOf(session, session.identity)).map(({ record }) => record);
  return (await familyOf(session, session.identity, recordIds)).chart;
}

/** Reads the records whose content decides what belongs to a stay. */
export async function resourcesFor(session: Session, chart: ChartLinks): Promise<Map<string, Resource>> {
  const resources = new Map<string, Resource>();
  const wantedIds = [...chart.links.keys()].filter((id) => READ_TYPES.includes(typeOf(chart, id)) && !chart.line(id).later);
  await readOwn(session, await chartOf(session, session.identity), wantedIds, ({ opened }) => {
    for (const { record, payload } of opened) {
      try {
        resources.set(record, JSON.parse(new TextDecoder().decode(payload)) ?? {});
      } catch {
        resources.set(record, {}); // Its header still counts.
      }
    }
  });
  return resources;
}

/** Carries out a plan in one transaction. If she has many denials, it also replaces the earlier ones with fewer. */
export async function apply(session: Session, { conditions, replacedIds }: Plan): Promise<void> {
  if (!conditions.length && !replacedIds.length) return;
  await session.requireQuorum();
  const { denials: earlier, usedCount } = await denialsOf(session);
  for (const id of replacedIds) earlier.delete(id);
  const { revokedIds, denials } = packed(earlier, conditions, usedCount - replacedIds.length);
  const { compartments }: { compartments: string[] } = await session.state("patient", session.identity);
  const epochs = await Promise.all(compartments.map(async (id) => session.state("epoch", id, (await session.state("compartment", id)).epoch)));
  const consents = denials.map((denial) => ({ provisions: denial.map((_, index) => provisionAt(index)), conditions: denial }));
  await replaceConsents(session, epochs.filter(Boolean), consents, [...replacedIds, ...revokedIds]);
}
