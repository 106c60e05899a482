// *Add a record*: `#/uploads` offers the kinds of record, and `#/uploads/note` asks for one, has it checked, and sends it.

import { html, nothing, type TemplateResult } from "lit";
import { toBase64 } from "../../client/base64.js";
import { contribute } from "../../client/contributions.ts";
import { CLASSES } from "../../client/enrolment.js";
import { isAway } from "../../client/refused.js";
import { actionButton } from "../parts/action-button.ts";
import { successCallout } from "../parts/callout.ts";
import { type Field, form, type FormValues, InputError } from "../parts/form.ts";
import { Page } from "../parts/page.js";
import { backLink, summaryList } from "../parts/summary.ts";
import { tag } from "../parts/tag.ts";
import { type Draft, type Kind, KINDS, kindsWithDrafts, type ListedMedicine, loadDraft, storeDraft } from "./draft.ts";
import { checkFile } from "./file-type.ts";
import { fieldsOf, FILE_BYTES_MAX, summaryOf } from "./forms.ts";
import { CARD_BYTES_MAX, type HealthCard, readCards } from "./health-card.ts";
import { loadUnread, type Unread, unreadWarning } from "./readers.ts";
import { isReport, loadListedMedicines, reportFields, reportSummary } from "./reports.ts";
import { recordsOf } from "./resources.ts";
import { about, t } from "./texts.ts";

const TEXT_FIELDS = ["title", "text", "code", "medicine", "measurement", "unit", "value", "systolic", "diastolic", "date", "time"];

const typedValues = (values: FormValues): Draft["values"] => Object.fromEntries(TEXT_FIELDS.map((name) => [name, values.raw(name)]));

class UploadsPage extends Page {
  #draft: Draft | undefined;
  /** The values with which the form was first shown. */
  #initial: Draft["values"] = {};
  #cards: HealthCard[] = [];
  #medicines: ListedMedicine[] = [];
  #drafted: Kind[] = [];
  #unread: Unread | null = null;
  /** The category of the record that was added. */
  #addedCategory: string | undefined;
  #isSending = false;
  #isSaveQueued = false;
  #saving: Promise<unknown> = Promise.resolve();

  override async load(): Promise<void> {
    const kind = KINDS.find((one) => one === this.path[0]);
    this.#drafted = kind ? [] : kindsWithDrafts(this.home, this.patient);
    this.#draft = kind && loadDraft(this.home, this.patient, kind);
    this.#initial = this.#draft?.values ?? {};
    // The warning must neither delay the form, nor keep a patient who is offline from writing a draft.
    if (kind) void loadUnread(this.session, this.patient).then((unread) => (this.#unread = unread), () => {}).then(() => this.requestUpdate());
    if (kind === "stopped") this.#medicines = await loadListedMedicines(this.session, this.home, this.patient);
    if (kind === "card") this.#cards = (await readCards(this.#initial.code ?? "")) ?? [];
  }

  override view(): unknown {
    const draft = this.#draft;
    if (this.#addedCategory) return this.#confirmation(this.#addedCategory);
    if (!draft) return this.#choices();
    const discard = actionButton({ label: t("uploads.discard"), run: () => this.#discard(draft) });
    return html`${backLink("#/uploads", t("uploads.back"))}
      <h2 class="first" tabindex="-1">${t(draft.step === "edit" ? `uploads.${draft.kind}` : "uploads.check")}</h2>
      ${draft.step === "edit" ? this.#edit(draft, discard) : this.#check(draft, discard)}`;
  }

  #choices(): TemplateResult {
    return html`<p>${t("uploads.intro")}</p>
      <ul class="rows">${KINDS.map((kind) => html`<li><a href="#/uploads/${kind}">${t(`uploads.${kind}`)}</a>
        ${this.#drafted.includes(kind) ? tag(t("uploads.draft"), "warning") : nothing}<p class="soft">${t(`uploads.${kind}.about`)}</p></li>`)}</ul>
      <p class="told care">${t("uploads.notMonitored")}</p>`;
  }

  #edit(draft: Draft, discard: unknown): unknown {
    if (draft.kind === "stopped" && !this.#medicines.length) return html`<p>${t("uploads.stopped.none")}</p>`;
    return form({
      fields: isReport(draft.kind) ? reportFields(draft.kind, this.#initial, this.#medicines) : fieldsOf(draft, this.#initial),
      button: t("uploads.continue"), secondary: discard,
      change: (values) => this.#autosave(draft, values), submit: (values) => this.#continue(draft, values),
    });
  }

  /** Saves what the patient has typed. Edits during a save share the next one. */
  #autosave(draft: Draft, values: FormValues): void {
    draft.values = typedValues(values);
    this.requestUpdate();
    if (this.#isSaveQueued) return;
    this.#isSaveQueued = true;
    this.#saving = this.#saving.then(() => {
      this.#isSaveQueued = false;
      return storeDraft(this.home, this.patient, draft.kind, draft);
    }).catch(() => {}); // The values are still in the form, and *Continue* reports the error.
  }

  async #continue(draft: Draft, form: FormValues): Promise<void> {
    const [values, chosen] = [typedValues(form), form.file("file")];
    let { file } = draft;
    if (draft.kind === "file" && chosen) {
      const mediaType = await checkFile(chosen, FILE_BYTES_MAX);
      file = { name: chosen.name, mediaType, base64: toBase64(new Uint8Array(await chosen.arrayBuffer())) };
    } else if (draft.kind === "card") {
      if (chosen) values.code = chosen.size > CARD_BYTES_MAX ? "" : await chosen.text();
      const cards = await readCards(values.code);
      if (!cards) throw new InputError(t("uploads.badCard"), chosen ? "file" : "code");
      this.#cards = cards;
    }
    const medicine = this.#medicines.find(({ key }) => key === values.medicine);
    await this.#moveTo({ ...draft, values, file, medicine, step: "check" });
  }

  async #store(kind: Kind, draft: Draft | undefined): Promise<void> {
    await this.#saving;
    await storeDraft(this.home, this.patient, kind, draft);
  }

  async #moveTo(draft: Draft): Promise<void> {
    await this.#store(draft.kind, draft);
    [this.#draft, this.#initial] = [draft, draft.values];
    await this.#focus("h2");
  }

  async #focus(selector: string): Promise<void> {
    this.requestUpdate();
    await this.updateComplete;
    this.querySelector<HTMLElement>(selector)?.focus();
  }

  #check(draft: Draft, discard: unknown): TemplateResult {
    const isUnanswered = draft.step === "sent";
    const categories = this.isOwn ? CLASSES : ["general", "restricted"];
    const label = (category: string) => about(this.isOwn, `uploads.category.${category}`);
    const category: Field = { name: "category", type: "radios", label: t("uploads.category"), hint: about(this.isOwn, "uploads.category.hint"),
      value: draft.category, choices: categories.map((value) => ({ value, label: label(value) })) };
    const change = actionButton({ label: t("uploads.change"), run: () => this.#moveTo({ ...draft, step: "edit" }) });
    const answers = isReport(draft.kind) ? reportSummary(draft) : summaryOf(draft, this.#cards);
    const inheritsCategories = Boolean(draft.medicine?.record);
    return html`${summaryList([...answers, [t("uploads.category.chosen"), isUnanswered && !inheritsCategories ? label(draft.category ?? "") : ""]])}
      ${isReport(draft.kind) ? html`<p>${t(inheritsCategories ? "uploads.stopped.readers" : "uploads.report.readers")}</p>` : nothing}
      ${draft.kind === "card" ? html`<p>${t("uploads.card.unverified")} ${about(this.isOwn, "uploads.card.whose")}</p>` : nothing}
      ${unreadWarning(this.session, this.#unread, "general")}
      ${isUnanswered ? html`<p class="told">${t("uploads.unanswered")}</p>` : nothing}
      ${form({ fields: isUnanswered || inheritsCategories ? [] : [category], button: t(isUnanswered ? "uploads.retry" : "uploads.add"),
        secondary: this.#isSending ? nothing : [isUnanswered ? nothing : change, discard],
        submit: (values) => this.#send({ ...draft, category: values.text("category") || draft.category }) }, "check")}`;
  }

  async #send(draft: Draft): Promise<void> {
    const { session, patient } = this;
    this.#isSending = true;
    this.requestUpdate();
    try {
      await this.#store(draft.kind, { ...draft, step: "sent" });
      await contribute(session, { patient, bundle: draft.id, category: draft.category ?? "", filedWith: draft.medicine?.record,
        records: recordsOf(draft, patient, this.#cards) });
    } catch (error) {
      // If no attempt can still reach the ledger, the patient may edit the draft again.
      await this.#moveTo(isAway(error) ? { ...draft, step: "sent" } : draft);
      throw isAway(error) ? new InputError(t("uploads.offline")) : error;
    } finally {
      this.#isSending = false;
      this.requestUpdate();
    }
    await this.#store(draft.kind, undefined);
    this.#addedCategory = draft.category || "general";
    await this.#focus(".success-banner");
  }

  async #discard({ kind }: Draft): Promise<void> {
    await this.#store(kind, undefined);
    location.hash = "#/uploads";
  }

  #confirmation(category: string): TemplateResult {
    return html`${successCallout(t("uploads.added"))}
      ${unreadWarning(this.session, this.#unread, category, true)}
      <p>${t("uploads.notMonitored")}</p>
      <div class="buttons"><a class="button" href="#/records">${t("uploads.toRecords")}</a>
        <a class="button second" href="#/uploads">${t("uploads.another")}</a></div>`;
  }
}
customElements.define("cs-uploads", UploadsPage);
