// The researcher's worklist of the institution's inquiries, with their results.

import { html } from "lit";
import { backLink, bullets, formatTime, number, summaryList, t, tag, type Tone, worklist } from "consilium-web/portal/parts/kit.ts";
import { QuestionForm } from "./question-form.ts";
import { QuestionsPage, resultsTable, statusTag, studyTitle } from "./common.ts";
import type { Inquiry, Table } from "./types.ts";

function state({ sites }: Inquiry): [text: string, tone: Tone] {
  if (sites.some((site) => ["waiting", "committed"].includes(site.status))) return [t("questions.status.waiting"), "warning"];
  if (sites.some((site) => site.status === "answered")) return [t("questions.status.answered"), "good"];
  return [t(sites.some((site) => site.status === "refused") ? "questions.status.refused" : "questions.status.silent"), "bad"];
}

class ResearchQuestionsPage extends QuestionsPage {
  #inquiries: Inquiry[] = [];
  #tables: Table[] = [];
  #engine: unknown;
  readonly #form = new QuestionForm(() => this.requestUpdate());

  override async load(): Promise<void> {
    const [inquiries, tables, engine] = await Promise.all([this.api.get<Inquiry[]>("inquiries"), this.api.get<Table[]>("tables"), this.engineNotice()]);
    await this.loadNames([...tables, ...inquiries.flatMap((inquiry) => inquiry.sites.map((site) => site.table))].map((table) => table.owner));
    this.#inquiries = inquiries.filter((inquiry) => inquiry.is_own).toReversed();
    this.#tables = tables.filter((table) => table.may_ask && table.mode !== "secure");
    this.#engine = engine;
  }

  override view(): unknown {
    const inquiry = this.#inquiries.find((one) => one.id === this.path[0]);
    return html`${this.#engine}${inquiry ? this.#detail(inquiry) : this.path[0] === "new" ? this.#ask() : this.#list()}`;
  }

  #list(): unknown {
    return html`<p><a class="button" href="#/questions/new">${t("questions.ask")}</a></p>
      ${worklist<Inquiry>({
        name: "questions", caption: t("questions.title"), empty: t("questions.none"), rows: this.#inquiries, key: (row) => row.id,
        href: (row) => `#/questions/${row.id}`,
        columns: [
          { label: t("questions.question"), value: (row) => row.questions.join("; ") || row.error },
          { label: t("questions.study"), filter: true, value: (row) => studyTitle(row.sites[0]?.table.study) },
          { label: t("questions.institutions"), value: (row) => row.sites.map((site) => this.institution(site.table.owner)).join(", ") },
          { label: t("questions.cost"), type: "number", value: (row) => row.cost || null },
          { label: t("questions.status"), filter: true, value: (row) => state(row)[0], render: (row) => tag(...state(row)) },
        ],
      })}`;
  }

  #detail(inquiry: Inquiry): unknown {
    return html`${backLink("#/questions", t("questions.back"))}<h2>${studyTitle(inquiry.sites[0]?.table.study)}</h2>
      ${summaryList([
        [t("questions.question"), bullets(inquiry.questions)],
        [t("questions.cost"), inquiry.cost ? number(inquiry.cost) : ""],
        [t("inquiries.due"), formatTime(inquiry.commit_until_ms)],
        ...inquiry.sites.map((site): [string, unknown] => [this.institution(site.table.owner), statusTag(site)]),
      ])}
      ${resultsTable(inquiry)}`;
  }

  #ask(): unknown {
    return html`${backLink("#/questions", t("questions.back"))}<h2>${t("questions.ask")}</h2>
      <p>${t(this.#tables.length ? "questions.otherData" : "questions.noTables")} <a href="#/studies/new">${t("studies.propose")}</a></p>
      ${this.#form.render(this.#tables, (id) => this.institution(id), async (body, key) => {
        const inquiry = await this.api.post<Inquiry>("inquiries", body, key);
        await this.navigate(`#/questions/${inquiry.id}`, t("questions.sent"));
      })}`;
  }
}
customElements.define("cs-questions", ResearchQuestionsPage);
