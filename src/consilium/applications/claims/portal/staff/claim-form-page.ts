// The claim form. `#/new-claim` chooses the patient, `#/new-claim/<coverage>` enters a claim, and `#/new-claim/<coverage>/<claim>` corrects one.

import { html, nothing, type TemplateResult } from "lit";
import { ApiError, backLink, type Field, form, type FormValues, isoDay, t, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { wholeUnits } from "../words.ts";
import { cardScan } from "./card-scan.ts";
import { claimPath } from "./claim-view.ts";
import { coverageTag, memberList } from "./member-list.ts";
import type { Claim, ClaimDetail, Eligibility, Line, Members } from "./types.ts";

const LINES_MAX = 100;
const TEXT_CHARS_MAX = 180;
const HINT_CODES_MAX = 8;
/** The fields that the server validates (routes/desk/claim_form.py). */
const FIELD_ERROR = /^(number|diagnoses|corrects|lines\[\d+\]\.(code|modifiers|units|charge))$/;
const USES = ["claim", "standard", "urgent"];

const words = (text: string): string[] => text.split(/[\s,;]+/).filter(Boolean);

/** Suggests a correction's number: "4711" becomes "4711-C1", and that becomes "4711-C2". */
function correctedNumber(number: string): string {
  const [, stem, count = "0"] = /^(.*?)(?:-C(\d{1,3}))?$/s.exec(number) ?? [];
  return `${stem}-C${Number(count) + 1}`;
}

class ClaimFormPage extends WorkPage {
  protected readonly application = "claims";
  #members: Members | undefined;
  #coverage: Eligibility | undefined;
  #original: ClaimDetail | undefined;
  #lineCount = 1;

  override async load(): Promise<void> {
    const [member, corrected] = this.path;
    if (!member) {
      this.#members = await this.api.get("desk/members");
      return;
    }
    this.#coverage = await this.api.get(`desk/members/${encodeURIComponent(member)}`);
    if (corrected) this.#original = await this.api.get(claimPath(corrected));
    this.#lineCount = Math.max(this.#original?.lines.length ?? 0, 1);
  }

  override view(): unknown {
    if (this.#coverage) return this.#form(this.#coverage);
    return this.#members ? html`<p><a href="#/drafts">${t("new-claim.drafts")}</a></p>${cardScan(this.api, "new-claim")}${memberList(this.api, this.#members, "provider", "new-claim")}` : nothing;
  }

  #form(coverage: Eligibility): TemplateResult {
    const { member, plan } = coverage;
    const original = this.#original?.claim;
    const codes = coverage.benefits.filter((benefit) => benefit.percent).flatMap((benefit) => benefit.codes.slice(0, 1)).slice(0, HINT_CODES_MAX);
    const lines = Array.from({ length: this.#lineCount }, (_, index) => this.#lineFields(index, this.#original?.lines[index]));
    const addLine = html`<button type="button" class="second" @click=${() => this.#addLine()}>${t("new-claim.addLine")}</button>`;
    return html`${original ? backLink(`#/claims/${original.id}`, t("new-claim.cancel")) : backLink("#/new-claim", t("new-claim.back"))}
      <h2>${original ? t("new-claim.correct", { number: original.number, name: member.name }) : member.name}</h2>
      <p>${[member.payer, plan, member.number].filter(Boolean).join(" · ")} ${coverageTag(member)}</p>
      <p class="soft">${t("new-claim.codes")} ${codes.length ? t("new-claim.planCodes", { codes: codes.join(", ") }) : nothing}</p>
      <div class="claim-form">${form({
        fields: [...this.#headerFields(coverage), ...lines.flat()],
        button: t(original ? "new-claim.resubmit" : "new-claim.submit"),
        secondary: this.#lineCount < LINES_MAX ? addLine : nothing,
        submit: (values, key) => this.#submit(member.id, values, key),
      })}</div>`;
  }

  async #addLine(): Promise<void> {
    this.#lineCount += 1;
    this.requestUpdate();
    await this.updateComplete;
    await this.querySelector<HTMLElement & { updateComplete: Promise<boolean> }>("cs-form")?.updateComplete;
    this.querySelector<HTMLElement>(`[name="lines[${this.#lineCount - 1}].code"]`)?.focus();
  }

  #headerFields({ currency }: Eligibility): Field[] {
    const original = this.#original;
    const use: Field = { name: "use", type: "select", label: t("claims.use"), value: "claim", choices: USES.map((value) => ({ value, label: t(`claims.use.${value}`) })) };
    const text = (name: string, label: string, value = ""): Field => ({ name, label: t(label), value, optional: true, maxLength: TEXT_CHARS_MAX });
    return [
      ...(original ? [] : [use]),
      text("number", "claims.number", original && correctedNumber(original.claim.number)),
      text("diagnoses", "new-claim.diagnoses", original?.diagnoses.join(", ")),
      text("authorisation", "claims.authorisation", original?.claim.use === "claim" ? original.authorisation : ""),
      ...(currency || original ? [] : [{ name: "currency", label: t("claims.currency"), value: "USD", maxLength: 3 }]),
    ];
  }

  /** A line after the first is omitted if its code is empty. */
  #lineFields(index: number, line?: Line): Field[] {
    const field = (part: string, key: string): { name: string; label: string } =>
      ({ name: `lines[${index}].${part}`, label: index ? t("new-claim.ofLine", { label: t(key), line: index + 1 }) : t(key) });
    const charge = line && wholeUnits(line.charged, this.#original?.claim.currency ?? "");
    const needsCode = (values: FormValues): string | undefined =>
      (!line && !values.text(`lines[${index}].code`) && (values.text(`lines[${index}].charge`) || values.text(`lines[${index}].description`)) ? t("new-claim.needsCode", { line: index + 1 }) : undefined);
    return [
      { ...field("code", "new-claim.code"), value: line?.code, optional: index > 0, maxLength: TEXT_CHARS_MAX, validate: needsCode },
      { ...field("description", "new-claim.description"), value: line?.description, optional: true, maxLength: TEXT_CHARS_MAX },
      { ...field("modifiers", "new-claim.modifiers"), value: line?.modifiers.join(" "), optional: true, maxLength: TEXT_CHARS_MAX },
      { ...field("day", "claims.day"), type: "date", value: line?.day ?? isoDay(new Date()) },
      { ...field("units", "claims.units"), type: "number", value: Number(line?.units ?? 1), min: 0.001 },
      { ...field("charge", "new-claim.charge"), type: "number", value: charge, optional: true, min: 0 },
    ];
  }

  async #submit(member: string, values: FormValues, key: string): Promise<void> {
    const indices = Array.from({ length: this.#lineCount }, (_, index) => index).filter((index) => values.text(`lines[${index}].code`));
    const lines = indices.map((index) => {
      const name = (part: string): string => `lines[${index}].${part}`;
      const charge = values.text(name("charge")) && `${values.number(name("charge"))} ${values.text("currency")}`.trim();
      return { code: values.text(name("code")), description: values.text(name("description")), modifiers: words(values.text(name("modifiers"))),
        day: values.text(name("day")), units: String(values.number(name("units"))), charge, number: this.#original?.lines[index]?.number };
    });
    const body = { lines, use: values.text("use") || undefined, number: values.text("number"), diagnoses: words(values.text("diagnoses")),
      authorisation: values.text("authorisation"), corrects: this.#original?.claim.id };
    try {
      const claim = await this.api.post<Claim | undefined>(`desk/members/${member}/claims`, body, key);
      if (!claim) return await this.navigate("#/claims", t("claims.withheld"));
      await this.navigate(`#/claims/${claim.id}`, t("new-claim.sent", { number: claim.number, patient: claim.patient, payer: claim.payer }));
    } catch (error) {
      if (!(error instanceof ApiError) || !FIELD_ERROR.test(error.field)) throw error;
      // The server counts only the lines that were sent.
      const field = error.field.replace(/^lines\[(\d+)\]/, (_, sent) => `lines[${indices[Number(sent)]}]`);
      // The error must remain an ApiError, so that the form uses a new idempotency key for the corrected values.
      throw Object.assign(error, { field, code: "portal.invalid_field", detail: t(`new-claim.invalid.${field.split(".").at(-1)}`) });
    }
  }
}
customElements.define("cs-new-claim", ClaimFormPage);
