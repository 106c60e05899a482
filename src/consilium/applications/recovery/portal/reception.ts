// The desk: find or register a patient, and then enrol or invite them, appoint a guardian or start a recovery.

import { html, nothing } from "lit";
import { keyed } from "lit/directives/keyed.js";
import type { Channel } from "consilium-web/client/pairing.ts";
import { pairingHost } from "consilium-web/portal/account/host.ts";
import type { AccountOffer, GuardianOffer } from "consilium-web/portal/account/offers.ts";
import { openChart } from "consilium-web/portal/chart/open-chart.ts";
import { actionButton, type Field, form, type FormValues, type FoundPatient, InputError, patientPicker, t, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { menu } from "consilium-web/portal/parts/dropdown.ts";
import { recordedDay } from "consilium-web/portal/parts/language.js";
import { short } from "consilium-web/portal/parts/names.js";
import { quarterDay } from "consilium-web/portal/account/quarter-day.ts";
import { remember, remembered } from "consilium-web/portal/work/chart-source.js";
import { nameOrId, type Patient, quarterDays, saveRequest, searchFor, textField } from "./desk.ts";
import { type Details, detailsFields, detailsOf, type Likeness, likenessNotes, type Person, personSummary } from "./details.ts";
import { type Invitation, invitationLetter } from "./invitation.ts";
import type { SharingStatus } from "./sharing-api.ts";
import "consilium-web/portal/letters/desk.ts";
import "./sharing.ts";

const HOUR_MS = 60 * 60 * 1000;

type Task = "register" | "correct" | "claim" | "invite" | "recovery" | "guardian" | "end";

interface Match {
  person: Person;
  likeness: Likeness;
}

class ReceptionPage extends WorkPage {
  static override properties = { found: { state: true }, task: { state: true }, isChecked: { state: true }, appointment: { state: true }, invitation: { state: true }, failure: { state: true }, similarPatients: { state: true } };
  protected readonly application = "recovery";
  declare found: Patient | undefined;
  declare task: Task | undefined;
  /** Whether the receptionist has confirmed the patient's identity for this task. */
  declare isChecked: boolean | undefined;
  /** The appointment that the patient is asked to sign. */
  declare appointment: GuardianOffer | undefined;
  declare invitation: Invitation | undefined;
  /** Why the picked patient could not be opened. */
  declare failure: unknown;
  /** The patients who resemble the one who is being registered. */
  declare similarPatients: Match[] | undefined;
  #newPatient: (Details & { number: string }) | undefined;
  /** The details that are being corrected. */
  #person: Person | undefined;
  /** The patient's choice about sharing, if the network and this user can record one. */
  #sharing: { account: string; status: SharingStatus } | undefined;
  /** The banner waits for the page's data, because the focus moves afterwards and would close its menu. */
  #isOpening = false;
  #institution = "";
  #search = { number: "", born: "" };
  #recordNumber = "";
  #born = "";
  #pickedGuardian: FoundPatient | null = null;

  override async load(): Promise<void> {
    this.#institution = (await this.session.state("identity", this.session.identity)).sponsor;
    await this.loadNames([this.#institution]);
    if (!this.found || this.task) return;
    // Reception's other tasks must work even if the sharing desk is closed to this user.
    const { account } = this.found;
    this.#sharing = await this.api.get<SharingStatus>(`/staff/sharing/${account}`).then((status) => (status.can_record ? { account, status } : undefined), () => undefined);
  }

  /** Shows a patient or a task, and removes the confirmation of the previous one. */
  async #show(found: Patient | undefined, task?: Task, notice = ""): Promise<void> {
    [this.found, this.task, this.isChecked, this.appointment, this.invitation] = [found, task, false, undefined, undefined];
    [this.similarPatients, this.#newPatient, this.#sharing, this.failure] = [undefined, undefined, undefined, null];
    this.#isOpening = true;
    await this.refresh(notice);
    this.#isOpening = false;
    this.requestUpdate();
    await this.updateComplete;
    if (!notice) this.querySelector<HTMLElement>("h2, input[type=search]")?.focus();
  }

  /** The write has succeeded, so a failed search must not look like its failure. */
  async #finish(notice: string): Promise<void> {
    await this.#show(await this.api.post<Patient>("search", this.#search, "").catch(() => undefined), undefined, notice);
  }

  #button(label: string, click: () => unknown, style = "second"): unknown {
    return html`<button type="button" class=${style} @click=${click}>${label}</button>`;
  }

  override view(): unknown {
    const { found, task } = this;
    if (!found) return task === "register" ? this.#registration() : this.#finder();
    if (!task || task === "register") return this.#isOpening ? html`<p class="busy">${t("shell.loading")}</p>` : this.#summary(found);
    return html`<p>${this.#button(t("shell.back"), () => this.#show(found), "link")}</p>
      <h2 tabindex="-1">${t(`reception.${task}.title`, { name: found.name })}</h2>
      ${task === "correct" ? this.#person && this.#correction(this.#person) : task === "guardian" ? this.#guardian(found) : task === "end" ? this.#ending(found) : task === "invite" ? this.#invitation(found) : this.#newDevice(found, task)}`;
  }

  #finder(): unknown {
    return html`${patientPicker({ shift: this.shift, pick: (match) => this.#open(match) })}<cs-refusal .error=${this.failure}></cs-refusal>
      <p>${this.#button(t("reception.register"), () => this.#show(undefined, "register"))}</p>`;
  }

  async #open(match: Pick<FoundPatient, "id" | "born" | "numbers"> | null): Promise<void> {
    this.failure = null;
    if (!match) return;
    const search = (this.#search = searchFor(match));
    [this.#recordNumber, this.#born] = [match.numbers.join(", "), match.born];
    try {
      const patient = await this.api.post<Patient>("search", search, "");
      if (search === this.#search) await this.#show(patient);
    } catch (error) {
      this.failure = error;
    }
  }

  #registration(): unknown {
    if (this.similarPatients) return this.#likelyMatches(this.similarPatients);
    const [given, family, born, ...contacts] = detailsFields(this.#newPatient);
    const number = { ...textField("number", t("reception.number")), value: this.#newPatient?.number } as Field;
    return html`<h2 tabindex="-1">${t("reception.register")}</h2><p>${t("reception.register.why")}</p>${form({
      button: t("reception.register.submit"),
      fields: [given, family, number, born, ...contacts],
      secondary: this.#button(t("shell.back"), () => this.#show(undefined)),
      submit: (values, key) => {
        this.#newPatient = { ...detailsOf(values), number: values.text("number") };
        return this.#register([], key);
      },
    })}`;
  }

  /** Registers the patient, unless there is a likely match that is not among the accounts in `distinctFrom`. */
  async #register(distinctFrom: string[], key: string): Promise<void> {
    if (!this.#newPatient) return;
    const { number, ...details } = this.#newPatient;
    const matches = await this.api.post<Match[]>("matches", details, "");
    if (matches.some(({ person }) => !distinctFrom.includes(person.account))) {
      this.similarPatients = matches;
      await this.updateComplete;
      return this.querySelector<HTMLElement>("h2")?.focus();
    }
    const patient = await this.api.post<Patient>("patients", { ...details, number, distinct_from: distinctFrom }, key);
    [this.#search, this.#recordNumber, this.#born] = [{ number, born: details.born }, number, details.born];
    await this.#show(patient, undefined, t("reception.registered", { name: patient.name }));
  }

  #likelyMatches(matches: Match[]): unknown {
    const open = ({ account, born, numbers }: Person) => this.#open({ id: account, born, numbers });
    return html`<h2 tabindex="-1">${t("reception.matches.title")}</h2><p>${t("reception.matches.why")}</p>
      ${matches.map(({ person, likeness }) => html`<section class="card">${personSummary(person)}${likenessNotes(likeness)}
        <p>${this.#button(t("reception.matches.open", { name: person.name }), () => open(person), "")}</p></section>`)}
      <cs-refusal .error=${this.failure}></cs-refusal>${form({
        button: t("reception.matches.submit"),
        fields: [{ name: "checked", type: "checkbox", label: t("reception.matches.checked") }],
        secondary: this.#button(t("shell.back"), () => (this.similarPatients = undefined)),
        submit: (_, key) => this.#register(matches.map(({ person }) => person.account), key),
      })}`;
  }

  async #startCorrection(patient: Patient): Promise<void> {
    this.#person = await this.api.post<Person>("details", { patient: patient.account }, "");
    await this.#show(patient, "correct");
  }

  #correction(person: Person): unknown {
    return html`<p>${t("reception.correct.why")}</p>${form({
      button: t("reception.correct.submit"),
      fields: detailsFields(person),
      submit: async (values, key) => {
        const { account, born, name } = await this.api.post<Person>("corrections", { ...detailsOf(values), patient: person.account, version: person.version }, key);
        [this.#search, this.#born] = [searchFor({ id: account, born }), born];
        await this.#finish(t("reception.correct.done", { name }));
      },
    })}`;
  }

  /** Reception may not read the chart, so its banner needs the name from this page. */
  #book({ account, name }: Patient): void {
    if (!remembered(this.shift, account)) remember(this.shift, [{ id: account, name, born: "", sex: "", numbers: [] }]);
    openChart(this.shift, account, "book");
  }

  #summary(patient: Patient): unknown {
    const guardians = patient.guardians.map((one) => t("reception.guardianUntil", { name: nameOrId(one.name, one.account), until: quarterDay(one.until_ms) }));
    const task = (name: Task): unknown => this.#button(t(`reception.${name}`), () => this.#show(patient, name), "quiet");
    const canEnrol = patient.is_managed && (patient.has_strict_powers || !guardians.length);
    const canInvite = patient.is_managed && !guardians.length && patient.latest_term_end_ms === null;
    const fact = (label: string, value: string) => (value ? html`<span>${label} <b>${value}</b></span>` : nothing);
    const born = this.#born && recordedDay(this.#born);
    const patientText = [patient.name, born && t("picker.born", { date: born }), this.#recordNumber].filter(Boolean).join(" · ");
    const correct = () => this.#startCorrection(patient).catch((error) => (this.failure = error));
    return html`<div class="reception-banner patient-banner">
        <div class="identity"><h2 tabindex="-1"><bdi>${nameOrId(patient.name, patient.account)}</bdi></h2>
          ${fact(t("reception.born"), born)}${fact(t("reception.number"), this.#recordNumber)}${fact(t("reception.account"), short(patient.account))}</div>
        <div class="reception-actions">${this.may("visit.book") ? this.#button(t("reception.book"), () => this.#book(patient)) : nothing}
          ${menu(t("reception.more"), html`${canEnrol ? task("claim") : nothing}${canInvite ? task("invite") : nothing}${task("guardian")}
            ${patient.is_managed ? nothing : task("recovery")}${patient.has_strict_powers && guardians.length ? task("end") : nothing}
            ${this.#button(t("reception.correct"), correct, "quiet")}`, "button second")}</div>
        <p><span class="chip">${t("reception.access")}: <b>${t(patient.is_managed ? "reception.access.none" : "reception.access.own")}</b></span>
          <span class="chip">${t("reception.guardians")}: <b>${guardians.join(", ") || t("reception.guardians.none")}</b></span></p>
        ${this.#button(t("reception.next"), () => this.#show(undefined), "link")}</div>
      <cs-refusal .error=${this.failure}></cs-refusal>
      ${patient.is_managed && !canEnrol ? html`<p>${t("refused.recovery.has_guardian")}</p>` : nothing}
      ${this.#sharing?.account === patient.account ? keyed(this.#sharing, html`<cs-sharing-desk .api=${this.api} .account=${patient.account}
        .status=${this.#sharing.status} .patientText=${patientText}></cs-sharing-desk>
        <cs-letter-desk .shift=${this.shift} .patientText=${patientText} .account=${patient.account}></cs-letter-desk>`) : nothing}`;
  }

  #newDevice(patient: Patient, kind: AccountOffer["kind"]): unknown {
    if (!this.isChecked) {
      return html`<p>${t(`reception.${kind}.why`, { count: Math.ceil(patient.recovery_wait_ms / HOUR_MS) })}</p>
      ${kind === "claim" && patient.guardians.length ? html`<p>${t("reception.claim.guardians")}</p>` : nothing}
      ${kind === "claim" && !patient.is_new ? html`<p>${t("reception.claim.second")}</p>` : nothing}${form({
        button: t("reception.showCode"),
        fields: [{ name: "checked", type: "checkbox", label: t("reception.checked") }],
        submit: async () => (this.isChecked = true),
      })}`;
    }
    return this.#pairing("join", async (channel) => {
      const { account, name, generation, compartments } = patient;
      await channel.send({ kind, institution: this.#institution, account, name, generation, compartments } satisfies AccountOffer);
      const answer = await channel.receive<object>();
      const enrolment = await this.api.post<{ is_complete: boolean }>(kind === "claim" ? "handovers" : "recoveries", { ...answer, patient: account }, crypto.randomUUID());
      await this.#finish(t(kind === "claim" && !enrolment.is_complete ? "reception.claim.pending" : `reception.${kind}.done`, { name }));
    });
  }

  #invitation({ account, name }: Patient): unknown {
    if (this.invitation) return invitationLetter(this.invitation, name, this.institution(this.#institution));
    return html`<p>${t("reception.invite.why")}</p><p>${t("reception.invite.replaces")}</p><div class="buttons">
      ${actionButton({ label: t("reception.invite.create"), style: "primary", run: async (key) => {
        const invitation = await this.api.post<Invitation>("invitations", { patient: account }, key);
        if (this.found?.account !== account) return;
        this.invitation = invitation;
        await this.refresh(t("reception.invite.created"));
      } })}
      ${actionButton({ label: t("reception.invite.withdraw"), run: async (key) => {
        await this.api.post("invitation-withdrawals", { patient: account }, key);
        await this.#finish(t("reception.invite.withdrawn", { name }));
      } })}</div>`;
  }

  #pairing(route: "join" | "guardian", exchange: (channel: Channel) => Promise<void>): unknown {
    return pairingHost(route, { session: this.session, route, exchange, instruction: t(`reception.scan.${route}`),
      numberHint: t("reception.numberHint"), waiting: t("reception.waiting") });
  }

  #guardian(patient: Patient): unknown {
    const { appointment } = this;
    if (appointment) {
      return this.#pairing("guardian", async (channel) => {
        await channel.send(appointment);
        const { isAppointed } = await channel.receive<{ isAppointed: boolean }>();
        await this.#finish(t(isAppointed ? "reception.appointed" : "reception.declined", { name: patient.name, guardian: appointment.guardianName }));
      });
    }
    const latestMs = patient.latest_term_end_ms;
    const endDays = quarterDays(latestMs);
    if (!endDays.length) return html`<p>${t("reception.guardian.almostAdult")}</p>`;
    return html`<p>${t(patient.is_managed ? "reception.guardian.second" : "reception.guardian.patient")}</p>${form({
      button: t(patient.is_managed ? "reception.saveRequest" : "reception.showCode"),
      fields: [
        { name: "guardian", type: "patient", label: t("countersign.guardian"), shift: this.shift, pick: (match) => (this.#pickedGuardian = match) },
        { name: "until", type: "select", label: t("reception.until"), hint: t(latestMs === null ? "reception.until.hint" : "reception.until.child"),
          value: latestMs === null ? undefined : String(endDays.at(-1)),
          choices: endDays.map((timeMs) => ({ value: String(timeMs), label: quarterDay(timeMs) })) },
        { name: "checked", type: "checkbox", label: t(patient.is_managed ? "reception.checked.custody" : "reception.checked.guardian") },
      ],
      submit: (values) => this.#prepareAppointment(patient, values),
    })}`;
  }

  #ending(patient: Patient): unknown {
    return html`<p>${t("reception.end.why")}</p>${form({
      button: t("reception.end.submit"),
      fields: [
        { name: "guardian", type: "select", label: t("countersign.guardian"),
          choices: patient.guardians.map(({ account, name }) => ({ value: account, label: nameOrId(name, account) })) },
        { name: "checked", type: "checkbox", label: t("reception.end.checked") },
      ],
      submit: async (values, key) => {
        const outcome = await this.api.post<{ has_ended: boolean }>("guardian-endings", { patient: patient.account, guardian: values.text("guardian") }, key);
        await this.#finish(t(outcome.has_ended ? "reception.end.done" : "reception.end.pending"));
      },
    })}`;
  }

  async #prepareAppointment(patient: Patient, values: FormValues): Promise<void> {
    if (!this.#pickedGuardian) return;
    const guardian = await this.api.post<Patient>("search", searchFor(this.#pickedGuardian), "");
    if (guardian.account === patient.account) throw new InputError(t("reception.guardian.same"), "guardian");
    if (guardian.is_managed) throw new InputError(t("refused.recovery.not_enrolled"), "guardian");
    const untilMs = Number(values.text("until"));
    if (patient.is_managed) {
      saveRequest("guardian-request.json", await this.api.post("guardian-requests", { patient: patient.account, guardian: guardian.account, until_ms: untilMs }, ""));
      await this.#show(patient, undefined, t("reception.requestSaved", { guardian: guardian.name }));
    } else {
      this.appointment = { kind: "guardian", account: patient.account, guardian: guardian.account, guardianName: guardian.name, untilMs };
    }
  }
}
customElements.define("cs-reception", ReceptionPage);
