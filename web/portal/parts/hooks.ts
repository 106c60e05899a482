// Hooks through which the portal, or an application's page, uses an application without importing it.
//
// The providing application names its module in `index.js`: `scheduling: () => import("./scheduling.ts")`.

import applications from "consilium:applications";
import type { Session } from "../../client/session.js";
import { running } from "../areas.js";
import type { PortalRecord } from "../chart/context.ts";
import type { Home, PersonStorage } from "../home.js";
import type { Shift } from "../shift/shift.js";
import type { Tone } from "./tag.ts";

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
  /** The listed service that the patient chose. `place` has the name and address of its location, and `timeZone` its zone, if known. */
  service: { id: string; name: string; clinician: string; place: string; timeZone: string };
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

export interface Contact {
  phone: string;
  address: string;
}

/** The login of a patient or representative, and the person whom they have selected. */
export interface PatientContext {
  session: Session;
  home: Home;
  patient: string;
}

/** A link to a page. Its texts are functions, because the reader can change the language. */
export interface Card {
  /** The page's name. It decides in which group the card appears, and who may see it. */
  page: string;
  /** The default is the page's address. */
  href?: string;
  title(): string;
  detail?(): unknown;
  tone?: Tone;
  /** A task's icon. The default is that of its group. */
  icon?: string;
}

/** A card that needs the patient's attention. */
export interface Task extends Card {
  /** What the task adds to the count of its menu entry. */
  count?: number;
  /** If a task has this function, opening its page calls the function and removes the task. */
  complete?(): void;
}

export interface TaskList {
  tasks: Task[];
  /** The next appointment, null if there is none, or "loading". *Home* shows `day` beside it, in `timeZone`. */
  appointment?: (Card & { day: Date; timeZone?: string }) | null | "loading";
  /** True if an institution did not answer. */
  isIncomplete?: boolean;
}

export interface TaskContext extends PatientContext {
  /** Replaces the list that `loadTasks` returned. It has no effect once `signal` has aborted. */
  update(list: TaskList): void;
  signal: AbortSignal;
}

/** A call between the holders of two keys. `visit` is any id that names the call, and `side` is this user's index in `sides`. */
export interface VideoCall {
  place: { chainId: string; visit: string; sides: string[]; side: number; sign(digest: Uint8Array): Uint8Array };
  /** Opens the signaling channel when the user joins. */
  enter(): Promise<{ room: { say(text: string): Promise<unknown>; hear(): Promise<string[]> }; relays: RTCConfiguration }>;
  otherName: string;
}

export interface Prescriptions {
  records: PortalRecord[];
  /** True if an open prescription may be missing from `records`. */
  isIncomplete?: boolean;
  /** Renders the prescriptions whose content could not be loaded. */
  unavailable(): unknown;
}

export interface Hooks {
  video: {
    /** Renders a call, which turns the camera on and begins with a preview. */
    videoCall(call: VideoCall): unknown;
  };
  overview: {
    /** Loads the tasks for *Home* and the menu. It must return without waiting for the chart. */
    loadTasks?(context: TaskContext): Promise<TaskList>;
    /** Loads a card for each secondary page that this patient uses. It runs when the first page of their group opens. */
    loadCards?(context: PatientContext): Promise<Card[]>;
  };
  /** This hook is like `overview`, but loads before the chart, and its list has an `appointment`. */
  appointment: Hooks["overview"];
  medications: {
    /** Loads the titled records that the application keeps outside the chart. The patient's lists include them. */
    loadPrescriptions(session: Session, storage: PersonStorage): Promise<Prescriptions>;
  };
  contacts: {
    contactOf(session: Session, institution: string): Promise<Contact | null>;
    /** Returns the services that an institution lists, to which a clinician can refer. */
    servicesOf(session: Session, institution: string): Promise<{ id: string; name: string }[]>;
  };
  inbox: {
    /** Returns the address of a patient's message threads, or null if the staff member may not read them. */
    patientMessagesAddress(shift: Shift, patient: string): Promise<string | null>;
  };
  schedule: {
    /** Renders today's appointments for the start page, or nothing if the staff member has no schedule. */
    daySchedule(shift: Shift): Promise<unknown>;
  };
  scheduling: {
    /** Returns an institution's bookable slots for each of the regions, in time order. */
    freeSlots(session: Session, institution: string, days: number, regions: Region[]): Promise<FreeSlot[][]>;
  };
  benefits: {
    /** Loads a plan by the digest of any version. Returns null if the document is not a readable plan. */
    loadPlan(session: Session, digest: string): Promise<InsurancePlan | null>;
    /** Returns the plans that a person's saved insurance cards name. */
    ownPlans(session: Session, storage: PersonStorage): Promise<{ payer: string; name: string }[]>;
  };
}

export type HookLoaders = { [Name in keyof Hooks]?: () => Promise<Hooks[Name]> };

/** Returns the installed applications that provide a hook, whether or not the network runs them. */
export function hookLoaders<Name extends keyof Hooks>(hook: Name): { name: string; load: () => Promise<Hooks[Name]> }[] {
  return applications.flatMap(({ name, areas }) => {
    const load = (areas as HookLoaders)[hook];
    return load ? [{ name, load }] : [];
  });
}

/** Loads a hook from the first running application that provides it, or returns null. */
export async function loadHook<Name extends keyof Hooks>(session: Session, hook: Name): Promise<Hooks[Name] | null> {
  const names = await running(session);
  return hookLoaders(hook).find(({ name }) => names.has(name))?.load() ?? null;
}
