// The prescriptions that institutions keep for a patient, and the patient's orders at pharmacies (workflows/calls.py).
// The device stores none of them, so a lost phone or a representative whose powers have ended keeps no code.

import { PatientChannel } from "consilium-web/client/patient-calls.ts";
import { Refused } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";

/** The ledger's numbers for the tasks `dispense` and `prescribe`. */
const TASKS = [0, 1];
/** These errors mean that an institution has nothing for this reader, and not that something is missing. */
const NOTHING_THERE = new Set(["rpc.unknown_method", "readings.not_yours", "representation.not_appointed", "erasure.erased"]);

export interface Delivered {
  code: string;
  medicine: string;
  issuer: string;
  /** Whether it is neither sensitive nor kept out of the chart. */
  is_ordinary?: boolean;
}

export interface Order {
  id: string;
  pharmacy: string;
  /** The state key of the prescription when it was issued. */
  prescription: string;
  state: "sent" | "accepted" | "ready" | "returned" | "withdrawn";
  /** How many operations the prescription had when the order reached this state. */
  number: number;
  reason: string;
}

export interface Inbox {
  prescriptions: Delivered[];
  orders: Order[];
  /** The institutions that did not answer. */
  unreached: string[];
}

export const channelTo = (session: Session, institution: string, patient: string): PatientChannel =>
  new PatientChannel(session, "prescription", institution, patient);

async function inboxAt(session: Session, institution: string, patient: string): Promise<Inbox> {
  const inbox: Inbox = { prescriptions: [], orders: [], unreached: [] };
  try {
    const accreditations = await Promise.all(TASKS.map((task) => session.state("accredited", institution, task)));
    if (!accreditations.some(Boolean)) return inbox;
    const { prescriptions, orders } = await channelTo(session, institution, patient).call<Inbox>("inbox");
    inbox.prescriptions = prescriptions.map((prescription) => ({ ...prescription, issuer: institution }));
    inbox.orders = orders.map((order) => ({ ...order, pharmacy: institution }));
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    if (!NOTHING_THERE.has(error.code)) inbox.unreached.push(institution);
  }
  return inbox;
}

/** Asks every member that has ever been accredited, so that the questions do not reveal where the patient is treated. */
export async function loadInbox(session: Session, patient: string): Promise<Inbox> {
  const { validators }: { validators: { institution: string }[] } = await session.rpc.call("node.status");
  const members = [...new Set(validators.map((validator) => validator.institution))];
  const inboxes = await Promise.all(members.map((member) => inboxAt(session, member, patient)));
  return {
    prescriptions: inboxes.flatMap((inbox) => inbox.prescriptions),
    orders: inboxes.flatMap((inbox) => inbox.orders),
    unreached: inboxes.flatMap((inbox) => inbox.unreached),
  };
}

/** Returns the order that describes a prescription's present state, if there is one. */
export function currentOrder(orders: Order[], holder: string | null, number: number): Order | undefined {
  if (holder) return orders.find((order) => order.pharmacy === holder && order.state !== "returned");
  const recentOrders = orders.filter((order) => order.number === number);
  return recentOrders.find((order) => order.state === "sent") ?? recentOrders.find((order) => order.state === "returned");
}
