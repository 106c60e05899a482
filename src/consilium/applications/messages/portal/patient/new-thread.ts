// The form for a new message or a refill request.

import { html, nothing } from "lit";
import { type Choice, type Field, InputError } from "consilium-web/portal/parts/form.ts";
import { locale, t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { backLink } from "consilium-web/portal/parts/summary.ts";
import { composer, textField } from "../composer.ts";
import type { Draft } from "../drafts.ts";
import { LINE_CHARS_MAX, TITLE_CHARS_MAX } from "../model.ts";
import { loadSources, type Source } from "./mailbox.ts";
import { draftSlot, emergencyWarning, justSent, nameField, unreachedWarning } from "./shared.ts";

const OTHER_MEDICATION = "(other)";
const shortened = (text: string, length: number): string => [...text.replace(/\s+/g, " ")].slice(0, length).join("");

class NewThread extends Page {
  #sources: Source[] = [];
  #unreached: string[] = [];
  #medications: Choice[] = [];
  #isListIncomplete = false;

  get #isRefill(): boolean {
    return this.path[0] === "refill";
  }

  override async load(): Promise<void> {
    const [found] = await Promise.all([loadSources(this.session, this.patient), this.#isRefill && this.#loadMedications()]);
    ({ sources: this.#sources, unreached: this.#unreached } = found);
  }

  /** Builds the same list as *My medicines*. */
  async #loadMedications(): Promise<void> {
    const [{ buildChart }, { walletSource }, { loadPrescriptions }] = await Promise.all([import("consilium-web/clinical/index.ts"),
      import("consilium-web/portal/records/wallet-source.ts"), import("consilium-web/portal/chart/prescriptions.ts")]);
    const source = walletSource(this);
    const [prescriptions] = await Promise.all([loadPrescriptions(this.session, this.storage).catch(() => null), source.whenLoaded()]);
    const { current } = buildChart([...source.records, ...(prescriptions?.records ?? [])], { locale: locale(), audience: "patient" }).medications;
    this.#medications = [...new Map(current.map(({ title, value }) => [title, { value: title, label: title, hint: value }])).values()];
    this.#isListIncomplete = Boolean(source.failure) || !prescriptions;
  }

  get #teams(): Choice[] {
    return this.#sources.flatMap(({ teams, mailbox, name }) =>
      Object.entries(teams).map(([id, label]) => ({ value: `${mailbox.institution}/${id}`, label, hint: name })));
  }

  #medicationFields({ medication }: Draft["values"]): Field[] {
    const typed: Field = { name: "other", label: t("messages.medicationName"), maxLength: LINE_CHARS_MAX };
    const hint = this.#isListIncomplete ? t("messages.medicationsFailed") : undefined;
    if (!this.#medications.length) return [{ ...typed, hint }];
    const choices = [...this.#medications, { value: OTHER_MEDICATION, label: t("messages.otherMedication") }];
    return [{ name: "medication", type: "radios", label: t("messages.medication"), hint, choices }, ...(medication === OTHER_MEDICATION ? [typed] : [])];
  }

  #fields(values: Draft["values"]): Field[] {
    const choices = this.#teams;
    const content: Field[] = this.#isRefill ? [...this.#medicationFields(values), textField(t("messages.refillNote"), true)]
      : [{ name: "subject", label: t("messages.subject"), maxLength: TITLE_CHARS_MAX }, textField(t("messages.text"))];
    return [
      { name: "team", type: "radios", label: t("messages.team"), choices, value: choices.length === 1 ? choices[0].value : undefined },
      ...content,
      ...nameField(this),
      { name: "shared", type: "checkbox", optional: true, label: t(this.isOwn ? "messages.share" : "messages.share.theirs") },
    ];
  }

  async #send(draft: Draft, progress: (fraction: number) => void): Promise<string> {
    const { values } = draft;
    const [institution, team] = values.team.split("/");
    const medication = shortened(values.other || values.medication || "", LINE_CHARS_MAX);
    const source = this.#sources.find(({ mailbox }) => mailbox.institution === institution);
    if (!source) throw new InputError(t("refused.messages.unknown_team"), "team");
    const opening = { team, medication, subject: shortened(values.subject || medication, TITLE_CHARS_MAX), is_shared: Boolean(values.shared) };
    justSent.thread = await source.mailbox.send({ opening }, draft, progress);
    return `#/messages/${institution}/${justSent.thread}`;
  }

  override view(): unknown {
    return html`${backLink("#/messages", t("messages.back"))}
      <h2 class="thread-title">${t(this.#isRefill ? "messages.refill" : "messages.new")}</h2>
      ${emergencyWarning()}${unreachedWarning(this.#unreached)}
      ${this.#teams.length ? nothing : html`<p>${t("messages.noTeams")}</p>`}
      ${this.#teams.length ? composer({
        slot: draftSlot(this, this.#isRefill ? "refill" : "new"), fields: (values) => this.#fields(values),
        button: t(this.#isRefill ? "messages.sendRefill" : "messages.send"),
        send: (draft, progress) => this.#send(draft, progress), sent: (address) => (location.hash = address),
      }) : nothing}`;
  }
}
customElements.define("cs-new-thread", NewThread);
