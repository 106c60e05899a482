// A patient's appointments: those that this device stores, those that clinics report, and those that only the chart has.

import { html } from "lit";
import { Refused } from "consilium-web/client/refused.js";
import type { Card, PatientContext, TaskContext, TaskList } from "consilium-web/portal/parts/hooks.ts";
import { locale, t } from "consilium-web/portal/parts/language.js";
import { name } from "consilium-web/portal/parts/sentence.js";
import { formatInZone, knownZone } from "consilium-web/portal/parts/time-zone.ts";
import { type Choice, type OwnAppointment, ownAppointments } from "./choice.ts";
import { addFromClinic, kept } from "./keeping.js";
import { addressOf, readSlip, type Slip } from "./keys.js";
import { recordedAppointments, type RecordedAppointment } from "./known.ts";
import { clinics } from "./offers.js";
import { DAY_MS, dayAndTime, MINUTE_MS } from "./times.js";
import { recoverSlip } from "./wallet-slips.ts";

/** A patient who is late still needs the way into the waiting room. */
const LATE_MS = 60 * MINUTE_MS;

export interface OwnVisit {
  clinic: string;
  fromMs: number;
  /** It is missing if the appointment is only in the chart. */
  slip?: Slip;
  choice?: Choice;
  status: string;
  description?: string;
  identifier?: string;
  day?: string;
  timeZone?: string;
}

export const CLOSED_STATUSES = ["cancelled", "no-show", "finished"];
const APPOINTMENT_SYSTEM = "urn:consilium:visit:appointment";

/** Returns whether a record is the visit's own. A clinic with older software reports no identifier, and the time then decides. */
const hasIdentifier = (record: RecordedAppointment, { clinic, fromMs, identifier }: OwnVisit): boolean =>
  identifier ? record.identifiers.includes(`${APPOINTMENT_SYSTEM}|${identifier}`)
    : record.clinic === clinic && record.fromMs === fromMs && record.identifiers.some((key) => key.startsWith(APPOINTMENT_SYSTEM));

/** The clinic's own scheduling system may also send a copy of the visit, under another identifier. */
const isSameAppointment = (record: RecordedAppointment, visit: OwnVisit): boolean => hasIdentifier(record, visit) ||
  (record.clinic === visit.clinic && record.fromMs === visit.fromMs && (record.status === "cancelled") === (visit.status === "cancelled"));

export class OwnVisits {
  isIncomplete = false;
  readonly #context: PatientContext;
  readonly #reported = new Map<string, OwnAppointment & { clinic: string }>();
  /** The ids of the upcoming visits that are cancelled on the ledger. */
  readonly #cancelled = new Set<string>();
  #recorded: RecordedAppointment[] = [];
  #unaskedClinics: string[] = [];

  constructor(context: PatientContext) {
    this.#context = context;
  }

  get #storage() {
    return this.#context.home.thingsOf(this.#context.patient);
  }

  get #isOwn(): boolean {
    return this.#context.patient === this.#context.session.identity;
  }

  /** The appointments that are known so far, in time order. */
  get all(): OwnVisit[] {
    const stored = kept(this.#storage).map(({ code, clinic, fromMs, choice }): OwnVisit => {
      const slip = readSlip(code);
      const reported = this.#reported.get(slip.visit);
      // The clinic's own description replaces the one that this device stored.
      return { clinic, fromMs, slip, choice: reported?.choice.service || !choice ? reported?.choice : choice, identifier: reported?.identifier,
        status: this.#cancelled.has(slip.visit) && (!reported || reported.status === "booked") ? "cancelled" : (reported?.status ?? "") };
    });
    const reported = [...this.#reported.values()].filter(({ visit }) => !stored.some(({ slip }) => slip?.visit === visit))
      .map(({ clinic, start_ms: fromMs, code, choice, status, identifier }): OwnVisit => ({ clinic, fromMs, slip: code ? readSlip(code) : undefined, choice, status, identifier }));
    // A representative sees what staff have booked only if the chart shows it to them.
    const isVisible = (visit: OwnVisit) => this.#isOwn || !this.#reportedByStaff(visit) || this.#recorded.some((record) => hasIdentifier(record, visit));
    const booked = [...stored, ...reported].filter(isVisible);
    const recorded = this.#recorded.filter((record) => !booked.some((visit) => isSameAppointment(record, visit)))
      .map((record) => ({ ...record, timeZone: record.timeZone ?? booked.find(({ clinic, choice }) => clinic === record.clinic && choice?.time_zone)?.choice?.time_zone }));
    return [...booked, ...recorded].toSorted((a, b) => a.fromMs - b.fromMs || 0);
  }

  #reportedByStaff({ slip }: OwnVisit): boolean {
    return Boolean(slip && this.#reported.get(slip.visit)?.code);
  }

  /** Asks only the clinics that already know the patient, because a call reveals who is asking. */
  async load(): Promise<void> {
    const { session, patient } = this.#context;
    const [open, account] = await Promise.all([clinics(session), session.state("identity", patient), this.#findCancelled()]);
    const linked = kept(this.#storage).filter(({ choice }) => choice?.chart).map(({ clinic }) => clinic);
    const known = open.filter((clinic) => clinic === account?.sponsor || linked.includes(clinic));
    this.#unaskedClinics = open.filter((clinic) => !known.includes(clinic));
    await Promise.all(known.map((clinic) => this.#ask(clinic)));
  }

  /** Waits for the chart, and then also asks the clinics that have filed an appointment in it. Call it after `load`. */
  async loadFromChart(): Promise<void> {
    const { appointments: recorded, isIncomplete } = await recordedAppointments(this.#context);
    this.isIncomplete ||= isIncomplete;
    await Promise.all(this.#unaskedClinics.filter((clinic) => recorded.some((appointment) => appointment.clinic === clinic)).map((clinic) => this.#ask(clinic)));
    this.#recorded = recorded;
  }

  /** A clinic reports neither a booking without a chart nor the old time of an appointment that it has moved. */
  async #findCancelled(): Promise<void> {
    await Promise.all(kept(this.#storage).filter(({ fromMs }) => fromMs >= Date.now() - DAY_MS).map(async ({ code }) => {
      const visitId = readSlip(code).visit;
      const visit = await this.#context.session.state("visit", visitId);
      if (visit?.state === "cancelled" && visit.closes_ms < visit.until_ms) this.#cancelled.add(visitId);
    }));
  }

  async #ask(clinic: string): Promise<void> {
    try {
      const { session, patient } = this.#context;
      for (const appointment of await ownAppointments(session, clinic, patient)) {
        this.#reported.set(appointment.visit, { ...appointment, clinic, status: appointment.is_suspended ? "suspended" : appointment.status });
        if (appointment.start_ms <= Date.now() - DAY_MS || kept(this.#storage).some(({ code }) => readSlip(code).visit === appointment.visit)) continue;
        // A representative's device does not store a staff booking, because their access to it may end.
        const code = appointment.code ? this.#isOwn && appointment.code : (await recoverSlip(session, patient, appointment.visit))?.code;
        if (code) await addFromClinic(this.#storage, clinic, { ...appointment, code });
      }
    } catch (error) {
      this.isIncomplete ||= !(error instanceof Refused && error.code === "rpc.unknown_method");
    }
  }
}

export function visitCard({ session }: PatientContext, { clinic, fromMs, slip, choice, status, description, day, timeZone }: OwnVisit): Card {
  const facts = () => [choice && t(choice.is_in_person ? "appointments.inPerson" : "appointments.byVideo"), choice?.service, choice?.clinician, description,
    ["cancelled", "no-show", "pending", "suspended", "unconfirmed"].includes(status) && t(`appointments.status.${status}`)].filter(Boolean).join(", ");
  const title = () => (!Number.isFinite(fromMs) ? t("visits.noTime")
    : day ? new Date(fromMs).toLocaleDateString(locale(), { dateStyle: "full", timeZone: "UTC" }) : dayAndTime(fromMs, choice?.time_zone ?? timeZone));
  const needsContact = !slip && !CLOSED_STATUSES.includes(status) && fromMs > Date.now();
  return { page: "visits", href: slip ? `#/visits/${addressOf(slip)}` : "#/records/encounters",
    title, detail: () => html`${name(session, clinic)}${facts() && ` · ${facts()}`}${
      needsContact ? html`<br>${t("visits.cancel.byClinic")} ${name(session, clinic)}` : ""}` };
}

/** The hook `appointment`. */
export async function loadTasks(context: TaskContext): Promise<TaskList> {
  const visits = new OwnVisits(context);
  const taskList = (otherwise: "loading" | null): TaskList => {
    const next = visits.all.find(({ fromMs, status }) => Number.isFinite(fromMs) && fromMs > Date.now() - LATE_MS && ["", "booked", "arrived", "pending", "unconfirmed"].includes(status));
    if (!next) return { tasks: [], appointment: otherwise, isIncomplete: visits.isIncomplete };
    const [card, timeZone] = [visitCard(context, next), next.day ? "UTC" : knownZone(next.choice?.time_zone ?? next.timeZone)];
    const title = next.day ? card.title : () => formatInZone(next.fromMs, { weekday: "long", hour: "numeric", minute: "2-digit" }, timeZone);
    return { tasks: [], appointment: { ...card, title, day: new Date(next.fromMs), timeZone }, isIncomplete: visits.isIncomplete };
  };
  await visits.load().catch(() => (visits.isIncomplete = true)); // The appointments on this device are still shown.
  visits.loadFromChart().catch(() => (visits.isIncomplete = true)).then(() => context.update(taskList(null)));
  return taskList("loading");
}
