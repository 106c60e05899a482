// `#/merge/ACCOUNT/ACCOUNT` compares two patients and merges them. `#/merges` lists the merges, and undoes one.

import { html, nothing, type TemplateResult } from "lit";
import { repeat } from "lit/directives/repeat.js";
import { backLink, type Field, form, tag, WorkPage } from "../parts/kit.ts";
import { moment, recordedDay } from "../parts/language.js";
import { compare, type Comparison, type Decision, type Listing, listMerges, type Merge, merge, type Patient, undo } from "./api.ts";
import { t } from "./texts.ts";

const ACCOUNT = /^[0-9a-f]{32}$/;
const REASON_CHARS_MAX = 1_000;
const SEXES = new Set(["female", "male", "other"]);

/** The rows of the comparison, each with the fields of the gateway's `differing` that it shows. */
const ROWS: { label: string; fields: string[]; value: (patient: Patient) => string }[] = [
  { label: "name", fields: ["given", "family"], value: (patient) => [patient.name, ...patient.other_names].join("; ") },
  { label: "born", fields: ["birthDate"], value: (patient) => patient.born && recordedDay(patient.born) },
  { label: "sex", fields: ["gender"], value: (patient) => (SEXES.has(patient.sex) ? t(`merge.sex.${patient.sex}`) : "") },
  { label: "numbers", fields: [], value: (patient) => patient.numbers.join(", ") },
  { label: "address", fields: ["address"], value: (patient) => patient.addresses.join("; ") },
  { label: "phones", fields: ["telecom"], value: (patient) => patient.phones.join(", ") },
];

const nameOf = (patient?: Patient): string => `${patient?.name || t("merge.nameless")}${patient?.numbers.length ? ` (${patient.numbers.join(", ")})` : ""}`;
const reasonField = (label: string): Field => ({ name: "reason", label, maxLength: REASON_CHARS_MAX });

/** The gateway appends the staff member's ledger id to their name. */
const decisionLine = (key: string, { by, at_ms: atMs, reason }: Decision): TemplateResult =>
  html`<p class="soft written">${t(key, { by: by.replace(/ \([0-9a-f]{32}\)$/, ""), when: moment(atMs), reason })}</p>`;

function warningsOf({ patients, grade, caution }: Comparison): string[] {
  return [caution, grade === "none" && "unlike", patients[0].deceased !== patients[1].deceased && "death"]
    .filter(Boolean).map((warning) => t(`merge.warning.${warning}`));
}

class MergePage extends WorkPage {
  protected readonly application = "console";
  #shown: Comparison | Listing | undefined;

  override async load(): Promise<void> {
    const [first = "", second = ""] = this.path;
    const { fhir } = this.shift;
    this.#shown = await (ACCOUNT.test(first) && ACCOUNT.test(second) ? compare(fhir, first, second) : listMerges(fhir, /^\d+$/.test(first) ? first : undefined));
  }

  override view(): unknown {
    if (!this.#shown) return nothing;
    return "merges" in this.#shown ? this.#listView(this.#shown) : this.#comparisonView(this.#shown);
  }

  #comparisonView(comparison: Comparison): TemplateResult {
    const { patients, differing } = comparison;
    return html`${backLink("#/merge", t("merge.back"))}
      <table><caption>${t("merge.comparison")}</caption>
        <thead><tr><th scope="col">${t("merge.detail")}</th>${patients.map((patient, index) => html`<th scope="col">${t(`merge.patient.${index}`)}
          ${patient.deceased ? tag(t("merge.deceased"), "bad") : nothing}</th>`)}</tr></thead>
        <tbody>${ROWS.map(({ label, fields, value }) => html`<tr>
          <th scope="row">${t(`merge.row.${label}`)} ${fields.some((field) => differing.includes(field)) ? tag(t("merge.differs"), "bad") : nothing}</th>
          ${patients.map((patient) => html`<td><bdi>${value(patient) || t("merge.unknown")}</bdi></td>`)}</tr>`)}</tbody></table>
      ${comparison.is_merged ? html`<p>${t("merge.already")}</p>` : this.#mergeForm(comparison)}`;
  }

  #mergeForm(comparison: Comparison): TemplateResult {
    const { patients } = comparison;
    const warnings = warningsOf(comparison);
    const choices = patients.map((patient, index) => ({ value: patient.id, label: `${t(`merge.patient.${index}`)}: ${nameOf(patient)}` }));
    return html`${warnings.map((warning) => html`<p class="inset"><strong>${warning}</strong></p>`)}
      <p>${t("merge.effect")}</p>
      ${form({
        fields: [
          { name: "survivor", type: "radios", label: t("merge.survivor"), choices },
          reasonField(t("merge.reason")),
          ...(warnings.length ? [{ name: "checked", type: "checkbox" as const, label: t("merge.checked") }] : []),
        ],
        button: t("merge.submit"),
        submit: async (values) => {
          const [survivor, retired] = values.text("survivor") === patients[0].id ? patients : [patients[1], patients[0]];
          await merge(this.shift.fhir, survivor.id, retired.id, values.text("reason"));
          await this.navigate("#/merge", t("merge.done"));
        },
      })}`;
  }

  #listView({ merges, patients, next }: Listing): TemplateResult {
    const { shift } = this;
    return html`<h2>${t("merge.start")}</h2>
      ${form({
        fields: [
          { name: "first", type: "patient", shift, label: t("merge.patient.0") },
          { name: "second", type: "patient", shift, label: t("merge.patient.1"),
            validate: (values) => (values.text("first") === values.text("second") ? t("merge.same") : undefined) },
        ],
        button: t("merge.compare"),
        submit: (values) => this.navigate(`#/merge/${values.text("first")}/${values.text("second")}`),
      })}
      <h2>${t("merge.earlier")}</h2>
      ${merges.length ? html`<ul class="rows">${repeat(merges, ({ id }) => id, (one) => this.#row(one, patients))}</ul>` : html`<p>${t("merge.none")}</p>`}
      ${next === null ? nothing : html`<div class="buttons"><a class="button second" href="#/merge/${next}">${t("merge.more")}</a></div>`}`;
  }

  #row({ id, survivor, retired, numbers, made, undone }: Merge, patients: Listing["patients"]): TemplateResult {
    const title = t("merge.line", { retired: retired ? nameOf(patients[retired]) : numbers.join(", "), survivor: nameOf(patients[survivor]) });
    return html`<li><p class="written"><b>${title}</b> ${undone ? tag(t("merge.undone"), "neutral") : nothing}</p>
      ${decisionLine("merge.made.by", made)}
      ${undone ? decisionLine("merge.undone.by", undone) : html`<details><summary>${t("merge.undo")}</summary><p>${t("merge.undo.effect")}</p>
        ${form({
          fields: [reasonField(t("merge.undo.reason"))],
          button: t("merge.undo.submit"),
          submit: async (values) => {
            await undo(this.shift.fhir, id, values.text("reason"));
            await this.refresh(t("merge.undo.done"));
          },
        })}</details>`}</li>`;
  }
}
customElements.define("cs-merge", MergePage);
