// The data steward's tables with their privacy budgets, and the published studies for which none is open yet.

import { html } from "lit";
import { actionButton, backLink, bullets, type Field, form, formatDate, t, tag, worklist } from "consilium-web/portal/parts/kit.ts";
import { budgetText, QuestionsPage, studyDetails, studyTitle } from "./common.ts";
import type { ListedStudy, Study, Table } from "./types.ts";

const DEFAULT_BUDGET = 1_000_000;

interface Row {
  id: string;
  study: Study;
  publisher?: string;
  table?: Table;
}

const stateText = (row: Row): string => t(row.table ? "cohorts.open" : "cohorts.proposed");

class CohortsPage extends QuestionsPage {
  #rows: Row[] = [];
  #engine: unknown;
  #isSecure = false;

  override async load(): Promise<void> {
    const [studies, tables, engine] = await Promise.all([this.api.get<ListedStudy[]>("studies"), this.api.get<Table[]>("tables"), this.engineNotice()]);
    await this.loadNames(studies.map((listed) => listed.publisher));
    const own = tables.filter((table) => table.is_own);
    const publishers = new Map(studies.map((listed) => [listed.study.id, listed.publisher]));
    this.#rows = [
      ...studies.filter(({ study }) => !own.some((table) => table.study.id === study.id)).map((listed) => ({ id: listed.study.id, ...listed })),
      ...own.map((table) => ({ id: table.id, study: table.study, publisher: publishers.get(table.study.id), table })),
    ];
    this.#engine = engine;
  }

  override view(): unknown {
    const row = this.#rows.find((one) => one.id === this.path[0]);
    return html`${this.#engine}${row ? this.#detail(row) : this.#list()}`;
  }

  #list(): unknown {
    return worklist<Row>({
      name: "tables", caption: t("cohorts.title"), empty: t("cohorts.none"), rows: this.#rows, key: (row) => row.id, href: (row) => `#/cohorts/${row.id}`,
      columns: [
        { label: t("questions.study"), value: (row) => studyTitle(row.study) },
        { label: t("questions.publisher"), value: (row) => this.institution(row.publisher ?? "") },
        { label: t("questions.budget"), value: (row) => row.table && budgetText(row.table) },
        { label: t("cohorts.until"), type: "date", value: (row) => row.table?.until_ms },
        { label: t("questions.status"), filter: true, value: stateText, render: (row) => tag(stateText(row), row.table ? "good" : "warning") },
      ],
    });
  }

  #detail({ study, publisher, table }: Row): unknown {
    return html`${backLink("#/cohorts", t("cohorts.back"))}<h2>${studyTitle(study)}</h2>
      ${studyDetails(study, [
        [t("questions.publisher"), this.institution(publisher ?? "")],
        [t("questions.budget"), table && budgetText(table)],
        [t("cohorts.until"), table && formatDate(table.until_ms)],
        [t("cohorts.questions"), bullets(study.questions)],
      ])}
      ${table ? this.#closeButton(table) : this.#openForm(study)}`;
  }

  #closeButton(table: Table): unknown {
    return html`<p>${t("cohorts.closeHint")}</p>${actionButton({ label: t("cohorts.close"), style: "danger", run: async (key) => {
      await this.api.delete(`tables/${table.id}`, key);
      await this.navigate("#/cohorts", t("cohorts.closed"));
    } })}`;
  }

  #openForm(study: Study): unknown {
    const hint = study.questions.length ? t("cohorts.budgetOrExact", { smallest: String(study.smallest) }) : t("cohorts.budgetHint");
    const budget: Field = { name: "budget", type: "number", integer: true, min: study.questions.length ? 0 : 1, label: t("questions.budget"), hint, value: DEFAULT_BUDGET };
    const modes = ["own", "secure"].map((value) => ({ value, label: t(`secure.choice.${value}`), hint: t(`secure.choice.${value}Hint`) }));
    return html`<h3>${t("cohorts.openTitle")}</h3><p>${t("cohorts.openHint")}</p>${form({
      button: t("cohorts.openButton"),
      change: (values) => {
        this.#isSecure = values.text("mode") === "secure";
        this.requestUpdate();
      },
      fields: [
        { name: "mode", type: "radios", label: t("secure.modeQuestion"), value: this.#isSecure ? "secure" : "own", choices: modes },
        ...(this.#isSecure ? [] : [budget]),
        { name: "days", type: "number", integer: true, min: 1, max: 3650, label: t("cohorts.days"), value: 365 },
      ],
      submit: async (values, key) => {
        const secure = values.text("mode") === "secure";
        await this.api.post("tables", { study: study.id, secure, budget: secure ? 0 : values.number("budget"), days: values.number("days") }, key);
        await this.navigate("#/cohorts", t("cohorts.opened"));
      },
    })}`;
  }
}
customElements.define("cs-cohorts", CohortsPage);
