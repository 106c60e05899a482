// The researcher's list of models and secure counts, and the form that requests one.

import { html } from "lit";
import { backLink, type Choice, type Field, form, type FormValues, t } from "consilium-web/portal/parts/kit.ts";
import { AggregationsPage } from "./aggregations.ts";
import { studyTitle } from "./common.ts";
import type { ModelDefinition, Study, StudyColumn, Table } from "./types.ts";

const SITES_MIN = 3;
const FAMILIES = ["linear", "logistic", "poisson"];

const choice = (value: string): Choice => ({ value, label: value });
const conditionsOf = ({ name, type, values, terms }: StudyColumn): string[] => (type === "category" ? values : terms).map((value) => `${name} = ${value}`);

function termsOf(column: StudyColumn): string[] {
  if (column.type === "categories") return conditionsOf(column);
  return column.type === "number" || column.values.length > 1 ? [column.name] : [];
}

function outcomesOf(column: StudyColumn, family: string): string[] {
  if (column.type === "number") return [column.name];
  return family === "logistic" ? conditionsOf(column) : [];
}

class ModelsPage extends AggregationsPage {
  #tables: Table[] = [];
  #chosen = { study: "", kind: "linear", outcome: "" };

  override async load(): Promise<void> {
    const [all] = await Promise.all([this.api.get<Table[]>("tables"), this.loadAggregations((one) => one.is_own)]);
    const secure = all.filter((table) => table.mode === "secure" && table.may_ask);
    await this.loadNames(secure.map((table) => table.owner));
    this.#tables = secure.filter(({ study }) => secure.filter((other) => other.study.id === study.id).length >= SITES_MIN);
  }

  override view(): unknown {
    const back = backLink("#/models", t("models.back"));
    const one = this.aggregations.find(({ id }) => id === this.path[0]);
    if (one) return html`${back}${this.details(one)}`;
    if (this.path[0] !== "new") return html`<p><a class="button" href="#/models/new">${t("models.request")}</a></p>${this.list("models")}`;
    return html`${back}<h2>${t("models.request")}</h2>
      ${this.#tables.length ? this.#form() : html`<p>${t("models.noTables")} <a href="#/studies/new">${t("studies.propose")}</a></p>`}`;
  }

  #form(): unknown {
    const studies = new Map(this.#tables.map(({ study }) => [study.id, study]));
    const study = studies.get(this.#chosen.study) ?? this.#tables[0].study;
    const tables = this.#tables.filter((table) => table.study.id === study.id);
    const kinds = FAMILIES.map((value) => ({ value, label: t(`secure.kind.${value}`), hint: t(`models.hint.${value}`) }));
    if (study.questions.length) kinds.push({ value: "counts", label: t("secure.kind.counts"), hint: study.questions.join("; ") });
    const kind = kinds.some(({ value }) => value === this.#chosen.kind) ? this.#chosen.kind : "linear";
    return form({
      button: t("models.send"),
      fields: [
        { name: "study", type: "radios", label: t("questions.study"), value: study.id, choices: [...studies].map(([value, one]) => ({ value, label: studyTitle(one) })) },
        { name: "tables", type: "checkboxes", label: t("questions.institutions"), hint: t("models.sitesHint"), value: tables.map((table) => table.id),
          choices: tables.map((table) => ({ value: table.id, label: this.institution(table.owner) })),
          validate: (values) => (values.list("tables").length < SITES_MIN ? t("models.threeSites") : undefined) },
        { name: "kind", type: "radios", label: t("models.kind"), value: kind, choices: kinds },
        ...(kind === "counts" ? [] : this.#modelFields(study, kind)),
      ],
      change: (values) => {
        this.#chosen = { study: values.text("study"), kind: values.text("kind"), outcome: values.text("outcome") };
        this.requestUpdate();
      },
      submit: async (values, key) => {
        const model = kind === "counts" ? null : this.#model(study, kind, values);
        const { id } = await this.api.post<{ id: string }>("aggregations", { tables: values.list("tables"), model }, key);
        this.#chosen = { study: "", kind: "linear", outcome: "" };
        await this.navigate(`#/models/${id}`, t("models.sent"));
      },
    });
  }

  #needsThreshold({ columns }: Study, kind: string): boolean {
    return kind === "logistic" && columns.some(({ name, type }) => type === "number" && name === this.#chosen.outcome);
  }

  #modelFields(study: Study, kind: string): Field[] {
    const { outcome } = this.#chosen;
    const isOutcome = (term: string): boolean => term === outcome || outcome.startsWith(`${term} = `);
    const fields: Field[] = [
      { name: "outcome", type: "select", label: t("secure.outcome"), choices: study.columns.flatMap((column) => outcomesOf(column, kind)).map(choice) },
    ];
    if (this.#needsThreshold(study, kind)) fields.push({ name: "threshold", type: "number", label: t("models.threshold", { name: outcome }) });
    const terms = study.columns.flatMap(termsOf).filter((term) => !isOutcome(term));
    return [...fields, { name: "terms", type: "checkboxes", optional: true, label: t("secure.terms"), hint: t("models.termsHint"), choices: terms.map(choice) }];
  }

  #model(study: Study, kind: string, values: FormValues): ModelDefinition {
    const threshold = this.#needsThreshold(study, kind) ? ` >= ${values.number("threshold")}` : "";
    return { model: kind, outcome: values.text("outcome") + threshold, terms: values.list("terms") };
  }
}
customElements.define("cs-models", ModelsPage);
