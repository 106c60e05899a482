// The data steward's worklist of the inquiries that other institutions have sent.

import { html, nothing } from "lit";
import { actionButton, backLink, bullets, formatTime, keyFigures, number, t, worklist } from "consilium-web/portal/parts/kit.ts";
import { budgetText, QuestionsPage, resultsTable, statusTag, statusText, studyDetails, studyTitle } from "./common.ts";
import type { Inquiry, Site } from "./types.ts";

interface Row {
  id: string;
  inquiry: Inquiry;
  site: Site;
}

const isReleasable = ({ inquiry, site }: Row): boolean => site.status === "committed" && inquiry.may_release;
const needsAction = (row: Row): boolean => row.site.status === "waiting" || isReleasable(row);

class InquiriesPage extends QuestionsPage {
  #rows: Row[] = [];
  #unreadable: Inquiry[] = [];
  #engine: unknown;

  override async load(): Promise<void> {
    const [inquiries, engine] = await Promise.all([this.api.get<Inquiry[]>("inquiries"), this.engineNotice()]);
    await this.loadNames(inquiries.map((inquiry) => inquiry.asker));
    const rows = inquiries.flatMap((inquiry) =>
      inquiry.sites.filter((site) => site.table.is_own).map((site) => ({ id: `${inquiry.id}-${site.table.id}`, inquiry, site })));
    this.#rows = [...rows.filter(needsAction), ...rows.filter((row) => !needsAction(row))];
    this.#unreadable = inquiries.filter((inquiry) => inquiry.error && !inquiry.is_own);
    this.#engine = engine;
  }

  override view(): unknown {
    const row = this.#rows.find((one) => one.id === this.path[0]);
    return html`${this.#engine}${row ? this.#detail(row) : this.#list()}`;
  }

  #list(): unknown {
    const waiting = this.#rows.filter((row) => row.site.status === "waiting").length;
    return html`${keyFigures([
      { label: t("inquiries.waiting"), value: number(waiting), tone: waiting ? "warning" : "neutral" },
      { label: t("inquiries.releasable"), value: number(this.#rows.filter(isReleasable).length) },
    ])}
      ${worklist<Row>({
        name: "inquiries", caption: t("inquiries.title"), empty: t("inquiries.none"), rows: this.#rows, key: (row) => row.id,
        href: (row) => `#/inquiries/${row.id}`,
        columns: [
          { label: t("questions.question"), value: (row) => row.inquiry.questions.join("; ") },
          { label: t("inquiries.asker"), filter: true, value: (row) => this.institution(row.inquiry.asker) },
          { label: t("questions.study"), value: (row) => studyTitle(row.site.table.study) },
          { label: t("questions.cost"), type: "number", value: (row) => row.inquiry.cost || null },
          { label: t("questions.budget"), value: (row) => budgetText(row.site.table), exportOnly: true },
          { label: t("inquiries.due"), type: "date", value: (row) => row.inquiry.commit_until_ms },
          { label: t("questions.status"), filter: true, value: (row) => statusText(row.site), render: (row) => statusTag(row.site) },
        ],
      })}
      ${bullets(this.#unreadable.map(({ asker, error }) => t("inquiries.unreadable", { asker: this.institution(asker), error })))}`;
  }

  #detail(row: Row): unknown {
    const { inquiry, site } = row;
    const protection = inquiry.cost
      ? t("inquiries.noisy", { margin: number(Math.ceil(site.margin)) })
      : t("inquiries.exact", { smallest: number(site.table.study.smallest) });
    return html`${backLink("#/inquiries", t("inquiries.back"))}<h2>${studyTitle(site.table.study)}</h2>
      ${studyDetails(site.table.study, [
        [t("inquiries.asker"), this.institution(inquiry.asker)],
        [t("questions.status"), statusTag(site)],
        [t("inquiries.discloses"), bullets(inquiry.questions)],
        [t("inquiries.protection"), protection],
        [t("questions.cost"), inquiry.cost ? t("inquiries.charged", { cost: number(inquiry.cost) }) : ""],
        [t("questions.budget"), inquiry.cost ? budgetText(site.table) : ""],
        [t("inquiries.due"), formatTime(inquiry.commit_until_ms)],
      ])}
      ${this.#actions(row)}${site.status === "answered" ? resultsTable(inquiry) : nothing}`;
  }

  #actions(row: Row): unknown {
    const button = (decision: string, style: "primary" | "second"): unknown => actionButton({
      label: t(`inquiries.${decision}`), style,
      run: async (key) => {
        const body = { table: row.site.table.id, decision };
        const { sites } = await this.api.post<Inquiry>(`inquiries/${row.inquiry.id}/decisions`, body, key);
        const status = sites.find((site) => site.table.id === row.site.table.id)?.status;
        await this.refresh(t(status === "committed" ? "inquiries.held" : status === "refused" ? "inquiries.refused" : "inquiries.released"));
      },
    });
    if (isReleasable(row)) return html`<div class="buttons">${button("release", "primary")}</div>`;
    if (row.site.status !== "waiting") return nothing;
    return html`<p>${t("inquiries.consent")}</p><div class="buttons">${button("approve", "primary")}${button("refuse", "second")}</div>`;
  }
}
customElements.define("cs-inquiries", InquiriesPage);
