// Hooks through which one application's page uses another application without importing it.
//
// The providing application names its module in `index.js`: `scheduling: () => import("./scheduling.ts")`.

import applications from "consilium:applications";
import type { Session } from "../../client/session.js";
import { running } from "../areas.js";
import type { Home } from "../home.js";
import type { Shift } from "../shift/shift.js";

/** An ISO 3166 country, and the code of its state or province. Either may be empty. */
export interface Region {
  country: string;
  province: string;
}

export interface BookingRequest {
  home: Home | null;
  /** The person for whom a user who is logged in books. */
  patient: string;
  institutionName: string;
  /** The initial text of the reason for the visit. */
  reason: string;
  /** If true, the patient will be in the slot's region. Otherwise the form asks where they will be. */
  isInPerson: boolean;
  /** The listed service that the patient chose. `place` has the name and address of its location. */
  service: { id: string; name: string; clinician: string; place: string };
  back(): void;
}

export interface FreeSlot {
  /** The same id as in the Python hook `free_slots`. */
  id: string;
  practitioner: string;
  startMs: number;
  /** The amount that the booking reserves from a voucher. */
  fee: { amount: number; code: string } | null;
  /** Renders the form that books the slot. It tells no node anything until the patient submits it. */
  bookingForm(request: BookingRequest): unknown;
}

/** Amounts are in major units. `low` applies if the deductible is met, and `high` if none of it is paid. */
export interface Estimate {
  low: number;
  high: number;
  isCovered: boolean;
  needsAuthorisation: boolean;
}

export interface InsurancePlan {
  /** The same for all versions of the plan. */
  key: string;
  name: string;
  payer: string;
  /** Estimates the share of a service (`system|code`) on a day (YYYY-MM-DD) without a request. Returns null if it cannot. */
  estimate(day: string, code: string, price: number, currency: string): Estimate | null;
}

export interface Hooks {
  inbox: {
    /** Returns the address of a patient's message threads, or null if the staff member may not read them. */
    patientMessagesAddress(shift: Shift, patient: string): Promise<string | null>;
  };
  scheduling: {
    /** Returns an institution's bookable slots for each of the regions, in time order. */
    freeSlots(session: Session, institution: string, days: number, regions: Region[]): Promise<FreeSlot[][]>;
  };
  benefits: {
    /** Loads a plan by the digest of any version. Returns null if the document is not a readable plan. */
    loadPlan(session: Session, digest: string): Promise<InsurancePlan | null>;
  };
}

export type HookLoaders = { [Name in keyof Hooks]?: () => Promise<Hooks[Name]> };

/** Loads a hook from the first running application that provides it, or returns null. */
export async function loadHook<Name extends keyof Hooks>(session: Session, hook: Name): Promise<Hooks[Name] | null> {
  const names = await running(session);
  const loaders: HookLoaders | undefined = applications.find(({ name, areas }) => areas[hook] && names.has(name))?.areas;
  return (await loaders?.[hook]?.()) ?? null;
}
