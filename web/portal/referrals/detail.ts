// <cs-referral> shows one referral to staff. Its recipient accepts, declines, books and replies here, and its sender cancels.

import { html, nothing } from "lit";
import { fromBase64 } from "../../client/base64.js";
import { isAnchored } from "../../client/notes.js";
import { object, objects, text } from "../../clinical/elements.ts";
import { sourceName } from "../chart/source-names.ts";
import type { Letter } from "../letters/releases.ts";
import { actionButton, type Field, form, formatTime, type FormValues, isoDay, summaryList } from "../parts/kit.ts";
import { Part } from "../parts/part.js";
import { localInstant } from "../parts/time-zone.ts";
import { clinicianSource, SourceController, type ClinicianSource } from "../records/index.ts";
import type { Shift } from "../shift/shift.js";
import { chosenMeta } from "../work/note-categories.ts";
import { isOpen, type Referral } from "./model.ts";
import { letterCategories, letterField, letterOf, newIdentifier, ORDER_NUMBER_SYSTEM, recordAll, type Resource, taskOf } from "./resources.ts";
import { stateTag, stepList, titleOf } from "./steps.ts";
import { t } from "./texts.ts";

export interface StaffReferral extends Referral {
  id: string;
  patient: { id: string; name: string };
  /** The institutions for which the patient has been asked. */
  awaited: string[];
  is_undelivered: boolean;
  withheld_letters: Letter[];
}

type Action = "decline" | "book" | "reply" | "cancel";
type Meta = { security?: object[] };

const PURPOSE = "TREAT";
const REASON_CHARS_MAX = 500;
const RESTRICTED = { system: "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", code: "R" };

class ReferralDetail extends Part {
  static override properties = { referral: { attribute: false }, action: { state: true }, letter: { state: true } };
  declare shift: Shift;
  declare referral: StaffReferral;
  /** Receives the confirmation of a write. */
  declare done: (notice: string) => Promise<void>;
  declare action: Action | undefined;
  declare letter: string | undefined;
  protected readonly controller = new SourceController(this, () => this.#source);
  /** The resources by their idempotency key and values. A retry sends the same bytes, which the endpoint records only once. */
  readonly #sent = new Map<string, Resource[]>();

  get #source(): ClinicianSource {
    return clinicianSource(this.shift, this.referral.patient.id, PURPOSE, { isRequested: false });
  }

  get #request(): object {
    return { reference: `ServiceRequest/${this.referral.request}` };
  }

  get #patient(): object {
    return { reference: `Patient/${this.referral.patient.id}` };
  }

  #resource(reference: string): Record<string, unknown> | undefined {
    return this.#source.records.find(({ resource }) => `${resource.resourceType}/${resource.id}` === reference)?.resource;
  }

  #task(status: string): Resource {
    return taskOf(status, this.#patient, this.#request, { reference: `Organization/${this.referral.recipient}` });
  }

  /** Gives an answer the labels and codes of a sensitive request, so that the import files both in the same categories. */
  #classified(resource: Resource): Resource {
    if (!this.referral.is_sensitive) return resource;
    const request = this.#resource(`ServiceRequest/${this.referral.request}`);
    const ownLabels = ((resource.meta as Meta | undefined)?.security ?? []).filter((label) => object(label).code !== "N");
    const security = [...ownLabels, ...(request ? objects(object(request.meta).security) : [RESTRICTED])];
    const concepts = [...objects(request?.reasonCode), object(request?.code)].filter((concept) => Object.keys(concept).length > 0);
    const joined = { coding: concepts.flatMap(({ coding }) => objects(coding)), text: concepts.map((concept) => text(concept.text)).filter(Boolean).join("; ") };
    const elements: Record<string, object> = {
      Task: { reasonCode: Object.fromEntries(Object.entries(joined).filter(([, value]) => value.length > 0)) },
      Appointment: { reasonCode: concepts }, DocumentReference: { context: { related: [this.#request], event: concepts } },
    };
    return { ...resource, ...(concepts.length > 0 && elements[resource.resourceType]), meta: security.length > 0 ? { security } : undefined };
  }

  async #answer(key: string, resources: Resource[]): Promise<void> {
    await this.#source.whenLoaded();
    const sent = this.#sent.get(key) ?? resources.map((resource) => this.#classified(resource));
    this.#sent.set(key, sent);
    await this.#finish(await recordAll(this.shift, sent, PURPOSE));
  }

  async #finish(isRecorded: boolean): Promise<void> {
    [this.action, this.letter] = [undefined, ""];
    await this.done(t(isRecorded ? "referral.recorded" : "referral.later"));
  }

  #book(values: FormValues, key: string): Promise<void> {
    const start = new Date(`${values.text("day")}T${values.text("time").padStart(5, "0")}`);
    const end = new Date(start.getTime() + Number(values.text("minutes")) * 60_000);
    return this.#answer(`${key} ${start.getTime()} ${end.getTime()}`, [{
      resourceType: "Appointment", identifier: newIdentifier(), status: "booked", description: titleOf(this.referral), basedOn: [this.#request],
      start: localInstant(start), end: localInstant(end), participant: [{ actor: this.#patient, status: "accepted" }],
    }]);
  }

  async #reply(values: FormValues, key: string): Promise<void> {
    const letter = values.text("letter");
    const meta = await chosenMeta(this, letter);
    const title = t(`referral.reply.title.${this.referral.kind}`);
    await this.#answer(`${key} ${letter}`, [{ ...letterOf(this.shift, "reply", this.#patient, this.#request, letter, title), ...(meta && { meta }) }, this.#task("completed")]);
  }

  async #cancel(): Promise<void> {
    const path = `ServiceRequest/${this.referral.request}`;
    const patch = [{ op: "replace", path: "/status", value: "revoked" }];
    await this.#source.whenLoaded();
    await this.shift.fhir.ask("PATCH", path, { resource: patch, headers: { "Content-Type": "application/json-patch+json" } });
    await this.#finish(await isAnchored(this.shift.fhir, path, PURPOSE));
  }

  #form(action: Action): unknown {
    const isTime = (values: FormValues) => (/^([01]?\d|2[0-3]):[0-5]\d$/.test(values.text("time")) ? undefined : t("referral.time.wrong"));
    const fields: Record<Action, Field[]> = {
      decline: [{ name: "reason", label: t("referral.decline.reason"), maxLength: REASON_CHARS_MAX }],
      book: [{ name: "day", type: "date", label: t("referral.day"), min: isoDay(new Date()) }, { name: "time", label: t("referral.time"), hint: t("referral.time.hint"), validate: isTime },
        { name: "minutes", type: "number", label: t("referral.minutes"), value: 30, min: 5, max: 1_440, integer: true }],
      reply: [letterField(t("referral.reply.letter"))],
      cancel: [],
    };
    const submit = {
      decline: (values: FormValues, key: string) => this.#answer(`${key} ${values.text("reason")}`, [{ ...this.#task("rejected"), statusReason: { text: values.text("reason") } }]),
      book: (values: FormValues, key: string) => this.#book(values, key),
      reply: (values: FormValues, key: string) => this.#reply(values, key),
      cancel: () => this.#cancel(),
    }[action];
    return form({
      fields: fields[action], submit, button: t(`referral.${action}.confirm`), isDestructive: action === "decline" || action === "cancel",
      change: (values) => (this.letter = values.text("letter")), extra: action === "reply" ? letterCategories(this.shift, this.letter ?? "") : nothing,
      secondary: html`<button type="button" class="second" @click=${() => (this.action = undefined)}>${t("referral.back")}</button>`,
    });
  }

  #actions(): unknown {
    const { referral } = this;
    const open: Action[] = referral.role === "sender" ? ["cancel"] : [...(referral.appointment ? [] : ["book" as const]), "reply", "decline"];
    const closed: Action[] = referral.role === "recipient" && ["replied", "completed"].includes(referral.state) ? ["reply"] : [];
    const actions = isOpen(referral) ? open : closed;
    if (this.action && actions.includes(this.action)) return this.#form(this.action);
    const accept = () => actionButton({ label: t("referral.accept"), style: "primary", run: (key) => this.#answer(key, [this.#task("accepted")]) });
    return html`<div class="buttons">${referral.role === "recipient" && referral.state === "sent" ? accept() : nothing}
      ${actions.map((action) => html`<button class="second" @click=${() => (this.action = action)}>${t(`referral.${action}`)}</button>`)}</div>`;
  }

  /** Shows a plain letter in place. Any other file, and a result, opens in the chart. */
  #document(heading: string, reference: string): unknown {
    const attachments = objects(this.#resource(reference)?.content).map(({ attachment }) => object(attachment));
    const texts = attachments.filter(({ contentType, data }) => text(contentType).startsWith("text/plain") && data).map(({ data }) => new TextDecoder().decode(fromBase64(text(data))));
    const isWhole = texts.length > 0 && texts.length === attachments.length;
    const link = html`<p><a href="#/chart/${this.referral.patient.id}">${t("referral.inChart")}</a></p>`;
    return html`<h3>${heading}</h3>${texts.map((letter) => html`<p dir="auto">${letter.split("\n").map((line) => html`${line}<br>`)}</p>`)}
      ${isWhole || this.#source.loading ? nothing : link}`;
  }

  override render(): unknown {
    const { referral } = this;
    const name = (institution: string) => sourceName(this.shift.session, institution);
    const request = this.#resource(`ServiceRequest/${referral.request}`);
    const orderNumber = objects(request?.identifier).find(({ system, type }) => system === ORDER_NUMBER_SYSTEM || objects(object(type).coding).some(({ code }) => code === "PLAC"));
    const replies = new Set(referral.steps.filter((step) => step.name === "replied").map(({ reference }) => reference));
    const isUnshared = referral.role === "recipient" && objects(request?.supportingInfo).some(({ reference }) => !this.#resource(text(reference)));
    return html`<h2 dir="auto">${titleOf(referral)} ${stateTag(referral)}</h2>
      ${referral.awaited.map((institution) => html`<p class="chart-notice">${t("referral.awaited", { institution: name(institution) })}</p>`)}
      ${referral.withheld_letters.filter(({ state }) => ["withheld", "blocked", "copied"].includes(state)).map(({ id, member }) => html`<p class="chart-notice">
        ${t("referral.letter.withheld", { institution: name(member) })} <a href="#/letters/${id}">${t("referral.letter.remedy")}</a></p>`)}
      ${referral.is_undelivered ? html`<p class="chart-notice">${t("referral.undelivered")}</p>` : nothing}
      ${isUnshared && !this.#source.loading ? html`<p class="chart-notice">${t("referral.unshared")}</p>` : nothing}
      ${summaryList([
        [t("referral.patient"), html`<a dir="auto" href="#/chart/${referral.patient.id}">${referral.patient.name || t("person.nameless")}</a>`],
        [t("referral.from"), [referral.requester, name(referral.sender)].filter(Boolean).join(", ")],
        [t("referral.to"), [referral.service, name(referral.recipient)].filter(Boolean).join(", ")],
        [t("referral.priority"), referral.priority && t(`referral.priority.${referral.priority}`)], [t("referral.reason"), referral.reason],
        [t("referral.number"), text(orderNumber?.value)], [t("referral.appointment"), referral.appointment && formatTime(referral.appointment)],
      ])}
      ${referral.letters.map((reference) => this.#document(t("referral.letter"), reference))}
      ${[...replies].map((reference) => this.#document(t(reference.startsWith("Document") ? "referral.reply.letter" : "referral.result"), reference))}
      ${this.#actions()}<h3>${t("referral.steps")}</h3>${stepList(referral)}`;
  }
}
customElements.define("cs-referral", ReferralDetail);
