// <cs-sharing-desk> shows where a patient was found, and records her choice about sharing.

import { html, nothing } from "lit";
import { Refused } from "consilium-web/client/refused.js";
import { successCallout } from "consilium-web/portal/parts/callout.ts";
import { actionButton, type Api, type Field, form, type FormValues, t, tag, type Tone } from "consilium-web/portal/parts/kit.ts";
import { moment } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import { textField } from "./desk.ts";
import type { ChoiceRequest, Permit, Provider, RecordedForm, SharingStatus } from "./sharing-api.ts";
import { activePermitText, categoryText, paperForm, paperReceipt } from "./sharing-papers.ts";

const POLL_MS = 2_000;
/** Each look is an entry in the patient's log, so the panel watches a search only for a short time. */
const POLLS_MAX = 10;
const USUAL_DAYS = 90;
const DAYS_MAX = 365;
const ANSWERS = ["number", "former_family_name", "former_address", "former_postal_code"];
const TONES: Record<Provider["state"], Tone> = { linked: "good", doubtful: "warning", none: "neutral", "not-searched": "neutral" };

const permitOf = (values: FormValues): Permit | undefined => (values.text("decision") === "sensitive"
  ? { reader: values.text("reader"), categories: values.list("categories"), days: values.number("days") } : undefined);

class SharingDeskElement extends Part {
  static override properties = { status: { state: true }, values: { state: true }, sent: { state: true }, paper: { state: true }, error: { state: true } };
  declare api: Api;
  declare account: string;
  /** The patient's name and details, for her form and receipt. */
  declare patientText: string;
  declare status: SharingStatus;
  declare values: FormValues | undefined;
  /** The newest choice that this page has sent, and the gateway's answer. */
  declare sent: { request: ChoiceRequest; recorded: RecordedForm } | undefined;
  declare paper: "form" | "receipt" | undefined;
  declare error: unknown;
  #timer = 0;

  get #path(): string {
    return `/staff/sharing/${this.account}`;
  }

  override connectedCallback(): void {
    super.connectedCallback();
    if (this.#isSearching) this.#timer = window.setTimeout(() => this.#watch(), POLL_MS); // The page has just loaded the status.
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    clearTimeout(this.#timer);
  }

  /** Reloads the status, and again while a choice or a search is under way. It never throws. */
  async #watch(pollsLeft = POLLS_MAX): Promise<void> {
    clearTimeout(this.#timer);
    try {
      // Only a repeated request grants the permit of a form that had to wait for the ledger.
      if (this.sent?.recorded.state === "pending") await this.#send(this.sent.request);
      [this.status, this.error] = [await this.api.get<SharingStatus>(this.#path), undefined];
    } catch (error) {
      this.error = error;
    }
    const isPending = this.sent?.recorded.state === "pending";
    clearTimeout(this.#timer);
    if (this.isConnected && !this.error && (isPending || (pollsLeft && this.#isSearching))) {
      this.#timer = window.setTimeout(() => this.#watch(isPending ? POLLS_MAX : pollsLeft - 1), POLL_MS);
    }
  }

  get #isSharing(): boolean {
    return this.status?.choice ? this.status.choice.decision === "agreed" : this.status?.default === "opt-out";
  }

  get #isSearching(): boolean {
    return this.#isSharing && Boolean(this.status?.still_refusing.length || this.status?.providers.some((provider) => provider.state === "not-searched" || provider.is_outdated));
  }

  async #send(request: ChoiceRequest): Promise<void> {
    this.sent = { request, recorded: await this.api.post<RecordedForm>(`${this.#path}/choice`, request, request.form) };
  }

  async #print(paper: "form" | "receipt"): Promise<void> {
    this.paper = paper;
    await this.updateComplete;
    print();
  }

  override render(): unknown {
    const { status } = this;
    return html`<cs-refusal .error=${this.error} .retry=${() => this.#watch()}></cs-refusal>${this.#outcome(status)}<p role="status">${this.#status(status)}</p>
      ${status.still_refusing.length ? html`<p class="inset-text">${t("exchange.stillRefusing", { names: status.still_refusing.join(", ") })}</p>` : nothing}
      ${status.is_refusal_local ? html`<p class="inset-text">${t("exchange.refusalLocal")}</p>` : nothing}
      <div class="sharing-desk">${status.default ? this.#providers(status) : nothing}
        <section class="card"><header><h3>${t("exchange.choice")}</h3>
          <button type="button" class="link" @click=${() => this.#print("form")}>${t("exchange.print.form")}</button></header>${this.#choiceForm(status)}</section></div>
      ${this.#paper(status)}`;
  }

  #paper(status: SharingStatus): unknown {
    const newest = this.sent?.recorded ?? status.forms.at(-1);
    if (this.paper === "receipt" && newest) return paperReceipt(status, this.patientText, newest);
    const permit = this.values && permitOf(this.values);
    return paperForm(status, this.patientText, permit?.reader && permit.categories.length && permit.days ? permit : undefined);
  }

  #status({ choice, forms }: SharingStatus): unknown {
    const { recorded_by_name: recorder, chosen_ms: chosenMs } = choice ?? {};
    return html`<b>${t(`exchange.now.${choice?.is_paused ? "paused" : choice?.decision ?? "unasked"}`)}</b>
      ${recorder && chosenMs ? t("exchange.now.recorder", { name: recorder, date: new Date(chosenMs) }) : nothing}
      ${forms.length ? html`<button type="button" class="link" @click=${() => this.#print("receipt")}>${t("exchange.print.receipt")}</button>` : nothing}`;
  }

  #outcome(status: SharingStatus): unknown {
    const newest = this.sent?.recorded ?? status.forms.at(-1);
    if (newest?.state === "pending") return html`<p class="inset-text" role="status">${t(this.sent?.request.sensitive ? "exchange.pending.permit" : "exchange.pending")}</p>`;
    if (newest?.state === "waiting" && status.choice?.decision === "refused") return html`<p class="inset-text" role="status">${t("exchange.waiting")}</p>`;
    if (!this.sent) return newest?.state === "refused" ? html`<p class="inset-text">${t("exchange.notAccepted")}</p>` : nothing;
    const { request, recorded: { sensitive } } = this.sent;
    if (sensitive?.state !== "not-granted") return successCallout(t(sensitive ? "exchange.recorded.permit" : "exchange.recorded"));
    return html`<p class="inset-text" role="alert">${t("exchange.permitFailed")}</p>
      <cs-refusal .error=${new Refused(sensitive.error)}></cs-refusal><p>${actionButton({ label: t("shell.again"), run: () => this.#send(request) })}</p>`;
  }

  #providers(status: SharingStatus): unknown {
    const isDoubtful = status.providers.some(({ state }) => state === "doubtful");
    return html`<section class="card"><header><h3>${t("exchange.found")}</h3>
        <button type="button" class="link" @click=${() => this.#watch()}>${t("exchange.reload")}</button></header>
      ${!status.choice && !this.#isSharing ? html`<p class="soft">${t("exchange.searchWaits")}</p>` : nothing}
      <ul class="rows">${status.providers.map((provider) => this.#provider(provider))}</ul>
      ${isDoubtful ? this.#answersForm(status) : nothing}</section>`;
  }

  #provider({ name, state, time_ms: timeMs, account, linked_to: ownAccount, is_outdated: isOutdated }: Provider): unknown {
    const undo = async (key: string): Promise<void> => {
      await this.api.post(`/staff/matches/${ownAccount}/${account}/undo`, {}, key);
      await this.#watch();
    };
    return html`<li><p><b>${name}</b> ${tag(t(`exchange.${state}`), TONES[state])}</p>
      ${timeMs ? html`<p class="soft">${t(isOutdated ? "exchange.askingAgain" : `exchange.${state}.means`, { when: moment(timeMs) })}</p>` : nothing}
      ${account ? html`<details><summary>${t("exchange.undo")}</summary><p>${t("exchange.undo.effect")}</p>
        ${actionButton({ label: t("exchange.undo.confirm"), subject: name, style: "danger", run: undo })}</details>` : nothing}</li>`;
  }

  #answersForm({ answers_left: count }: SharingStatus): unknown {
    if (count <= 0) return html`<p>${t("exchange.noAttempts")}</p>`;
    return html`<h4>${t("exchange.ask")}</h4>${form({
      button: t("exchange.check"),
      fields: ANSWERS.map((name) => ({ ...textField(name, t(`exchange.${name}`)), optional: true })),
      extra: html`<p class="soft">${t("exchange.attempts", { count })}</p>`,
      submit: async (values, key) => {
        await this.api.post(`${this.#path}/answers`, Object.fromEntries(ANSWERS.map((name) => [name, values.text(name)])), key);
        await this.#watch();
      },
    })}`;
  }

  #choiceForm(status: SharingStatus): unknown {
    const needsSecond = status.choice?.decision === "refused" && !status.can_lift_refusal;
    const canAgree = status.default !== null || status.can_lift_refusal;
    const decisions = [...(canAgree ? ["agreed"] : []), ...(canAgree && !needsSecond && status.sensitive_categories.length ? ["sensitive"] : []), "refused"];
    const decision = this.values?.text("decision");
    const needsSignature = (values: FormValues) => (decision === "sensitive" && values.text("evidence") !== "signed" ? t("exchange.needsSignature") : undefined);
    const fields: Field[] = [
      { name: "decision", type: "radios", label: t("exchange.decision"), hint: needsSecond ? t("exchange.cannotLift") : undefined,
        choices: decisions.map((value) => ({ value, label: t(`exchange.${value}`), hint: t(`exchange.${value}.hint`) })) },
      ...(decision === "sensitive" ? this.#permitFields(status) : []),
      ...(decision !== "refused" && status.permits.length ? [this.#endPermitsField(status)] : []),
      ...(decision === "refused" ? [{ name: "keep", type: "checkbox", label: t("exchange.keep"), optional: true } as const] : []),
      { name: "evidence", type: "radios", label: t("exchange.evidence"), validate: needsSignature,
        choices: ["signed", "spoken", "guardian"].map((value) => ({ value, label: t(`exchange.${value}`) })) },
      { ...textField("reference", t("exchange.reference")), hint: t("exchange.reference.hint"), optional: decision !== "sensitive" },
    ];
    return form({ button: t("exchange.record"), fields, change: (values) => (this.values = values), submit: (values, key) => this.#record(values, key) });
  }

  #endPermitsField(status: SharingStatus): Field {
    return { name: "end_permits", type: "checkboxes", label: t("exchange.endPermits"), optional: true,
      choices: status.permits.map((permit) => ({ value: permit.form, label: activePermitText(status, permit) })) };
  }

  #permitFields(status: SharingStatus): Field[] {
    return [
      { name: "reader", type: "select", label: t("exchange.reader"), hint: t("exchange.reader.hint", { institution: status.institution }),
        choices: Object.entries(status.provider_names).map(([value, label]) => ({ value, label })) },
      { name: "categories", type: "checkboxes", label: t("exchange.categories"),
        choices: status.sensitive_categories.map((value) => ({ value, label: categoryText(value).replace(/^./, (letter) => letter.toUpperCase()) })) },
      { name: "days", type: "number", label: t("exchange.days"), value: USUAL_DAYS, min: 1, max: DAYS_MAX, integer: true },
    ];
  }

  async #record(values: FormValues, key: string): Promise<void> {
    await this.#send({
      form: key.replaceAll("-", ""), decision: values.text("decision") === "refused" ? "refused" : "agreed", evidence: values.text("evidence"),
      reference: values.text("reference"), keep_permits: values.checked("keep"), sensitive: permitOf(values), end_permits: values.list("end_permits"),
    });
    this.values = undefined;
    await this.#watch();
    await this.updateComplete;
    this.querySelector<HTMLElement>(".success-banner")?.focus();
  }
}
customElements.define("cs-sharing-desk", SharingDeskElement);
