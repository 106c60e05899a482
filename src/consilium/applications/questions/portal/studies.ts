// The researcher's list of published studies, and the form that publishes a ViewDefinition as one.

import { html, nothing } from "lit";
import { backLink, bullets, form, type FormValues, InputError, t, worklist } from "consilium-web/portal/parts/kit.ts";
import { QuestionsPage, studyDetails, studyTitle } from "./common.ts";
import type { ListedStudy, Study, Table } from "./types.ts";

const FILE_BYTES_MAX = 64 * 1024;

/** Returns the text as the user wrote it, so that the server sees its decimals and any duplicate keys. */
async function definition(values: FormValues): Promise<Blob> {
  const [file, text] = [values.file("file"), values.raw("text").trim()];
  if (Boolean(file) === Boolean(text)) throw new InputError(t("studies.either"), "text");
  return new Blob([file ? await file.arrayBuffer() : text], { type: "application/json" });
}

class StudiesPage extends QuestionsPage {
  #studies: ListedStudy[] = [];
  #tables: Table[] = [];

  override async load(): Promise<void> {
    const [studies, tables] = await Promise.all([this.api.get<ListedStudy[]>("studies"), this.api.get<Table[]>("tables")]);
    await this.loadNames([...studies.map((listed) => listed.publisher), ...tables.map((table) => table.owner)]);
    [this.#studies, this.#tables] = [studies, tables];
  }

  override view(): unknown {
    const listed = this.#studies.find(({ study }) => study.id === this.path[0]);
    return listed ? this.#detail(listed) : this.path[0] === "new" ? this.#propose() : this.#list();
  }

  #owners(study: Study): string {
    return this.#tables.filter((table) => table.study.id === study.id).map((table) => this.institution(table.owner)).join(", ");
  }

  #list(): unknown {
    return html`<p><a class="button" href="#/studies/new">${t("studies.propose")}</a></p>
      ${worklist<ListedStudy>({
        name: "studies", caption: t("studies.title"), empty: t("studies.none"), rows: this.#studies, key: (row) => row.study.id,
        href: (row) => `#/studies/${row.study.id}`,
        columns: [
          { label: t("questions.study"), value: (row) => studyTitle(row.study) },
          { label: t("questions.publisher"), filter: true, value: (row) => this.institution(row.publisher) },
          { label: t("questions.columns"), value: (row) => row.study.columns.map((column) => column.name).join(", ") },
          { label: t("studies.openAt"), value: (row) => this.#owners(row.study) || t("studies.nowhere") },
        ],
      })}`;
  }

  #detail({ study, publisher }: ListedStudy): unknown {
    const isSecure = this.#tables.some((table) => table.study.id === study.id && table.mode === "secure");
    const [href, label] = isSecure ? ["#/models/new", t("models.request")] : ["#/questions/new", t("questions.ask")];
    return html`${backLink("#/studies", t("studies.back"))}<h2>${studyTitle(study)}</h2>
      ${studyDetails(study, [
        [t("questions.publisher"), this.institution(publisher)],
        [t("studies.openAt"), this.#owners(study) || t("studies.nowhere")],
        [t("cohorts.questions"), bullets(study.questions)],
      ])}
      ${this.#owners(study) ? html`<p><a class="button" href=${href}>${label}</a></p>` : nothing}`;
  }

  #propose(): unknown {
    return html`${backLink("#/studies", t("studies.back"))}<h2>${t("studies.propose")}</h2><p>${t("studies.hint")}</p>${form({
      button: t("studies.publish"),
      fields: [
        { name: "text", type: "textarea", optional: true, label: t("studies.text"), hint: t("studies.textHint"), maxLength: FILE_BYTES_MAX },
        { name: "file", type: "file", optional: true, label: t("studies.file"), accept: ".json", maxBytes: FILE_BYTES_MAX },
      ],
      submit: async (values, key) => {
        const { study, notes } = await this.api.post<{ study: Study; notes: string[] }>("studies", await definition(values), key);
        await this.navigate(`#/studies/${study.id}`, [t("studies.published"), ...notes].join(" "));
      },
    })}`;
  }
}
customElements.define("cs-studies", StudiesPage);
