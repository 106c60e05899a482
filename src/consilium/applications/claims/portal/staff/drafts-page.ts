// The draft claims of finished visits. `#/drafts` is the worklist, `#/drafts/before/<n>` continues it, and `#/drafts/<id>` completes one draft.

import { html, nothing, type TemplateResult } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { actionButton, ApiError, backLink, type Field, form, formatDate, type FormValues, scanField, summaryList, t, tag, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { money } from "../words.ts";
import { moneyColumn, statusTag } from "./claim-columns.ts";
import type { Draft, DraftLine, DraftPage } from "./types.ts";

const LINES_MAX = 100;
const TEXT_CHARS_MAX = 180;
/** The fields that the server validates (routes/desk/claim_form.py). */
const FIELD_ERROR = /^(diagnoses|lines\[\d+\]\.(code|modifiers|units|charge))$/;

const words = (text: string): string[] => text.split(/[\s,;]+/).filter(Boolean);
const servicesOf = ({ lines }: Draft): string => lines.map((line) => line.description || line.code).join(", ");
const problemsOf = ({ problems }: Draft): string => problems.map((problem) => t(`drafts.problem.${problem}`)).join(" ");
const statusOf = ({ status, action }: Draft): string => t(status === "ready" ? `drafts.ready.${action}` : `drafts.status.${status}`);
const draftTag = (draft: Draft): TemplateResult => tag(statusOf(draft), draft.status === "incomplete" ? "warning" : draft.status === "ready" ? "good" : "neutral");

class DraftsPage extends WorkPage {
  protected readonly application = "claims";
  #list: DraftPage | undefined;
  #draft: Draft | undefined;
  #addedLines = 0;

  override async load(): Promise<void> {
    const [id, before] = this.path;
    if (id && id !== "before") this.#draft = await this.api.get(`drafts/${encodeURIComponent(id)}`);
    else this.#list = await this.api.get("drafts", before ? { before } : {});
  }

  override view(): unknown {
    if (this.#draft) return this.#detail(this.#draft);
    if (!this.#list) return nothing;
    const { drafts, next_before: nextBefore } = this.#list;
    return html`${worklist<Draft>({
      name: "drafts", caption: t("drafts.title"), empty: t("drafts.none"), rows: drafts, key: (row) => row.id, href: (row) => `#/drafts/${row.id}`,
      columns: [
        { label: t("claims.patient"), value: (row) => row.patient || row.id },
        { label: t("claims.day"), type: "date", value: (row) => row.day },
        { label: t("claims.services"), value: (row) => `${servicesOf(row)} ${row.diagnoses.join(", ")}`,
          render: (row) => html`${servicesOf(row)}<span class="cell-note">${row.diagnoses.join(", ")}</span>` },
        { label: t("claims.payer"), filter: true, value: (row) => row.coverage?.payer ?? "" },
        moneyColumn<Draft>(t("claims.charged"), (row) => row.charged, (row) => row.currency),
        { label: t("claims.status"), filter: true, value: statusOf, render: (row) => html`${draftTag(row)}<span class="cell-note">${problemsOf(row)}</span>` },
      ],
      actions: (row) => (row.status === "ready" ? this.#submitButton(row, row.patient) : html`<a href="#/drafts/${row.id}">${t("drafts.complete")}</a>`),
    })}
    ${nextBefore === null ? nothing : html`<p><a href="#/drafts/before/${nextBefore}">${t("drafts.older")}</a></p>`}`;
  }

  /** Sends a write with the version that the clerk has seen. If the draft has changed, the page shows the new version. */
  async #post(draft: Draft, route: string, body: object, key: string): Promise<Draft | undefined> {
    try {
      return await this.api.post<Draft | undefined>(`drafts/${draft.id}/${route}`, { version: draft.version, ...body }, key);
    } catch (error) {
      if (error instanceof ApiError && error.code === "claims.draft_changed") await this.refresh();
      throw error;
    }
  }

  async #change(draft: Draft, changes: object, key: string): Promise<void> {
    await this.#post(draft, "changes", changes, key);
    this.#addedLines = 0;
    await this.refresh(t("drafts.saved"));
  }

  #submitButton(draft: Draft, subject?: string): unknown {
    return actionButton({ label: t(`drafts.action.${draft.action}`), subject, style: draft.action === "void" ? "danger" : "primary", run: async (key) => {
      const submitted = await this.#post(draft, "submit", {}, key);
      const claim = submitted?.claims.at(-1);
      const notice = claim ? t(draft.action === "void" ? "claims.void.done" : "new-claim.sent", { number: claim.number, patient: claim.patient, payer: claim.payer })
        : submitted ? "" : t("claims.withheld");
      await (this.#draft ? this.navigate("#/drafts", notice) : this.refresh(notice));
    } });
  }

  #detail(draft: Draft): TemplateResult {
    const { action, coverage, problems } = draft;
    const recorded = draft.recorded_diagnoses.map(({ code, display }) => `${code} ${display}`.trim()).join("; ");
    const claimLinks = draft.claims.map((claim) => html`<p><a href="#/claims/${claim.id}">${claim.number}</a> ${claim.payer} ${statusTag(claim)}</p>`);
    const restore = actionButton({ label: t("drafts.restore"), run: (key) => this.#change(draft, { is_self_paid: false }, key) });
    return html`${backLink("#/drafts", t("drafts.back"))}<h2>${t("drafts.heading", { name: draft.patient })}</h2>
      ${summaryList([
        [t("claims.status"), draftTag(draft)], [t("drafts.born"), draft.birth_date && formatDate(draft.birth_date)], [t("claims.day"), formatDate(draft.day)],
        [t("drafts.clinician"), draft.clinician], [t("drafts.recorded"), recorded], [t("claims.diagnoses"), draft.diagnoses.join(", ")],
        [t("claims.services"), servicesOf(draft)], [t("claims.charged"), money(draft.charged, draft.currency)],
        [t("claims.payer"), coverage ? `${coverage.payer} · ${coverage.number}` : ""], [t("claims.title"), claimLinks.length ? claimLinks : ""],
      ])}
      ${problems.map((problem) => html`<p class="told">${t(`drafts.problem.${problem}`)} ${t(`drafts.remedy.${problem}`)}</p>`)}
      ${problems.includes("confidential") ? actionButton({ label: t("drafts.agreed"), run: (key) => this.#change(draft, { patient_agreed: true }, key) }) : nothing}
      ${draft.status === "ready" ? this.#submitButton(draft) : nothing}
      ${["discarded", "self-paid"].includes(draft.status) ? restore : nothing}
      ${action && action !== "void" ? html`${this.#editor(draft)}${this.#discard(draft)}` : nothing}`;
  }

  #editor(draft: Draft): TemplateResult {
    const choices = draft.coverages.filter(({ status }) => status === "active").map(({ id, name, payer, number }) => ({ value: id, label: `${payer} · ${number} · ${name}` }));
    const coverageFields: Field[] = choices.length ? [{ name: "coverage", type: "radios", label: t("claims.scan"), choices, value: draft.coverage?.id, optional: true }] : [];
    const lineCount = draft.action === "secondary" ? 0 : draft.lines.length + this.#addedLines;
    const text = (name: string, label: string, value: string): Field => ({ name, label: t(label), value, optional: true, maxLength: TEXT_CHARS_MAX });
    const contentFields: Field[] = [
      text("diagnoses", "new-claim.diagnoses", draft.diagnoses.join(", ")), text("authorisation", "claims.authorisation", draft.authorisation),
      ...(draft.currency ? [] : [{ name: "currency", label: t("claims.currency"), value: "USD", maxLength: 3 }]),
      ...Array.from({ length: lineCount }, (_, index) => this.#lineFields(index, draft.lines[index])).flat(),
    ];
    const addLine = html`<button type="button" class="second" @click=${() => this.#addLine()}>${t("new-claim.addLine")}</button>`;
    const scan = async (code: string, key: string): Promise<void> => {
      const { id } = await this.api.post<{ id: string }>("cards", { code }, `${key}-card`);
      const current = await this.api.get<Draft>(`drafts/${draft.id}`); // Registering the card may have changed the draft.
      await this.#change(current, { coverage: id }, key);
    };
    return html`<h3>${t("drafts.edit")}</h3>
      ${draft.coverage ? nothing : scanField({ label: t("drafts.scan"), hint: t("claims.scan.hint"), scan })}
      <div class="claim-form">${keyed(draft.version, form({
        fields: [...coverageFields, ...(lineCount ? contentFields : [])], button: t("drafts.save"),
        secondary: lineCount && lineCount < LINES_MAX ? addLine : nothing, submit: (values, key) => this.#save(draft, lineCount, values, key),
      }))}</div>`;
  }

  #addLine(): void {
    this.#addedLines += 1;
    this.requestUpdate();
  }

  /** A line after the first is omitted if its code is empty. */
  #lineFields(index: number, line?: DraftLine): Field[] {
    const field = (part: string, key: string): { name: string; label: string } =>
      ({ name: `lines[${index}].${part}`, label: index ? t("new-claim.ofLine", { label: t(key), line: index + 1 }) : t(key) });
    return [
      { ...field("code", "new-claim.code"), value: line?.code, optional: index > 0, maxLength: TEXT_CHARS_MAX },
      { ...field("description", "new-claim.description"), value: line?.description, optional: true, maxLength: TEXT_CHARS_MAX },
      { ...field("modifiers", "new-claim.modifiers"), value: line?.modifiers.join(" "), optional: true, maxLength: TEXT_CHARS_MAX },
      { ...field("units", "claims.units"), type: "number", value: Number(line?.units ?? 1), min: 0.001 },
      { ...field("charge", "new-claim.charge"), type: "number", value: line?.charge ? Number.parseFloat(line.charge) : undefined, optional: index > 0, min: 0 },
    ];
  }

  async #save(draft: Draft, lineCount: number, values: FormValues, key: string): Promise<void> {
    const indices = Array.from({ length: lineCount }, (_, index) => index).filter((index) => values.text(`lines[${index}].code`));
    const lines = indices.map((index) => {
      const name = (part: string): string => `lines[${index}].${part}`;
      const charge = values.text(name("charge")) && `${values.number(name("charge"))} ${draft.currency || values.text("currency")}`;
      return { code: values.text(name("code")), description: values.text(name("description")), modifiers: words(values.text(name("modifiers"))),
        units: String(values.number(name("units"))), charge };
    });
    const content = lineCount ? { lines, diagnoses: words(values.text("diagnoses")), authorisation: values.text("authorisation") } : {};
    try {
      await this.#change(draft, { ...content, coverage: values.text("coverage") || undefined }, key);
    } catch (error) {
      if (!(error instanceof ApiError) || !FIELD_ERROR.test(error.field)) throw error;
      // The server counts only the lines that were sent.
      const field = error.field.replace(/^lines\[(\d+)\]/, (_, sent) => `lines[${indices[Number(sent)]}]`);
      throw Object.assign(error, { field, code: "portal.invalid_field", detail: t(`new-claim.invalid.${field.split(".").at(-1)}`) });
    }
  }

  #discard(draft: Draft): TemplateResult {
    const finish = (route: string, body: object) => async (key: string): Promise<void> => {
      await this.#post(draft, route, body, key);
      await this.refresh(t("drafts.notBilled"));
    };
    return html`<h3>${t("drafts.dontBill")}</h3><p>${t("drafts.dontBill.effect")}</p>
      <div class="buttons">${draft.action === "submit" ? actionButton({ label: t("drafts.selfPay"), run: finish("changes", { is_self_paid: true }) }) : nothing}
        ${actionButton({ label: t("drafts.discard"), run: finish("discard", {}) })}</div>`;
  }
}
customElements.define("cs-drafts", DraftsPage);
