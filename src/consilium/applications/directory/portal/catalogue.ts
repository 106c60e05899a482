// Loads the whole directory (client/catalogue.py). The requests are the same for every visitor, so they reveal nothing about a search.

import { fetchDocument, publishers } from "consilium-web/client/documents.ts";
import { isLicensed } from "consilium-web/client/licences.ts";
import { Refused } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";
import { type FreeSlot, type Hooks, type InsurancePlan, loadHook } from "consilium-web/portal/parts/hooks.ts";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { nodeAddress } from "consilium-web/portal/parts/node.js";
import { type AcceptedPlan, type Entry, readListing } from "./listing.ts";

export const HORIZON_DAYS = 28;
const LISTINGS_AT_ONCE = 4;
const ANYWHERE = { country: "", province: "" };

export type Plan = Pick<InsurancePlan, "key" | "name" | "estimate">;

export interface Result extends Omit<Entry, "plans"> {
  institution: string;
  /** The name under which the network knows the publisher. The listing cannot change it. */
  institutionName: string;
  confirmedMs: number;
  plans: Plan[];
  slots: FreeSlot[];
}

export interface Catalogue {
  results: Result[];
  /** The names of the institutions whose listings could not be read. */
  unreadable: string[];
}

class Loader {
  readonly catalogue: Catalogue = { results: [], unreadable: [] };
  readonly #session: Session;
  readonly #hooks: { [Name in "scheduling" | "benefits"]: Hooks[Name] | null };
  readonly #plans = new Map<string, Promise<Plan>>();

  constructor(session: Session, scheduling: Hooks["scheduling"] | null, benefits: Hooks["benefits"] | null) {
    [this.#session, this.#hooks] = [session, { scheduling, benefits }];
  }

  async add(institution: string): Promise<void> {
    const session = this.#session;
    const { value: listed, timeMs } = await session.stateAt("directory.listed", institution);
    if (!listed || timeMs >= listed.until_ms || (await session.state("identity", institution)).status !== "active") return;
    const institutionName = await this.#nameOf(institution);
    try {
      this.catalogue.results.push(...(await this.#resultsOf(institution, listed.document, timeMs)).map((one) => ({ ...one, institution, institutionName, confirmedMs: listed.confirmed_ms })));
    } catch (error) {
      // One institution's bad data must not hide the others, but a failing node affects them all.
      if (error instanceof Refused && /^(rpc|receipt)\./.test(error.code)) throw error;
      this.catalogue.unreadable.push(institutionName);
    }
  }

  async #resultsOf(institution: string, digest: string, timeMs: number): Promise<Omit<Result, "institution" | "institutionName" | "confirmedMs">[]> {
    const session = this.#session;
    const entries = readListing((await fetchDocument(session, nodeAddress(), digest)).bytes, new Date(timeMs).toISOString().split("T")[0]);
    const regionKey = (entry: Entry): string => JSON.stringify(entry.place?.region ?? ANYWHERE);
    const keys = [...new Set([JSON.stringify(ANYWHERE), ...entries.map(regionKey)])];
    const slots = (await this.#hooks.scheduling?.freeSlots(session, institution, HORIZON_DAYS, keys.map((key) => JSON.parse(key)))) ?? [[]];
    const shown = await this.#shownClinicians(institution, entries, slots[0]);
    const staffed = entries.filter(({ clinician }) => clinician && shown.has(clinician.identity));
    const staffedServices = new Set(staffed.map(({ serviceId }) => serviceId));
    const unstaffed = entries.filter(({ clinician, serviceId }) => !clinician && !staffedServices.has(serviceId));
    return Promise.all([...staffed, ...unstaffed].map(async (entry) => ({
      ...entry,
      plans: await Promise.all(entry.plans.map((one) => this.#plan(one))),
      slots: (slots[keys.indexOf(regionKey(entry))] ?? []).filter(({ practitioner }) => practitioner === entry.clinician?.identity),
    })));
  }

  /** Returns the licensed clinicians whom the institution employs, or who offer slots there. */
  async #shownClinicians(institution: string, entries: Entry[], slots: FreeSlot[]): Promise<Set<string>> {
    const people = new Set(entries.flatMap(({ clinician }) => clinician?.identity || []));
    const kept = await Promise.all([...people].map(async (person) => {
      const [hasLicence, identity] = await Promise.all([isLicensed(this.#session, person), this.#session.state("identity", person)]);
      return hasLicence && (identity.sponsor === institution || slots.some(({ practitioner }) => practitioner === person)) ? [person] : [];
    }));
    return new Set(kept.flat());
  }

  #plan({ name, digest }: AcceptedPlan): Promise<Plan> {
    const load = async (): Promise<Plan> => {
      const plan = digest ? await this.#hooks.benefits?.loadPlan(this.#session, digest) : null;
      return plan ? { ...plan, name: `${plan.name} (${await this.#nameOf(plan.payer)})` } : { key: `name:${name}`, name, estimate: () => null };
    };
    const key = `${digest} ${name}`;
    const plan = this.#plans.get(key) ?? load();
    this.#plans.set(key, plan);
    return plan;
  }

  async #nameOf(institution: string): Promise<string> {
    return calledText(await nameOf(this.#session, institution));
  }
}

export async function loadCatalogue(session: Session): Promise<Catalogue> {
  const [institutions, scheduling, benefits] = await Promise.all([publishers(session), loadHook(session, "scheduling"), loadHook(session, "benefits")]);
  const loader = new Loader(session, scheduling, benefits);
  for (let start = 0; start < institutions.length; start += LISTINGS_AT_ONCE) {
    await Promise.all(institutions.slice(start, start + LISTINGS_AT_ONCE).map((one) => loader.add(one)));
  }
  // Only the next free slot and the name decide the order, so nobody can buy a higher position.
  const firstMs = ({ slots }: Result): number => slots[0]?.startMs ?? Number.MAX_SAFE_INTEGER;
  loader.catalogue.results.sort((a, b) => firstMs(a) - firstMs(b) || a.name.localeCompare(b.name));
  return loader.catalogue;
}
