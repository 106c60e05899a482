// What the pages of federated queries share: the display of studies and results.

import { html, nothing } from "lit";
import { bullets, number, summaryList, t, tag, type Tone, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import type { Inquiry, Result, Site, Study, StudyColumn, Table } from "./types.ts";

const TONES: Record<Site["status"], Tone> = {
  waiting: "warning", committed: "info", answered: "good", refused: "neutral", departed: "bad", silent: "bad", unopened: "bad",
};

export abstract class QuestionsPage extends WorkPage {
  protected readonly application = "questions";
  protected override refreshIntervalMs = 30_000;

  /** Returns a notice if the gateway lacks the packages that count. */
  protected async engineNotice(): Promise<unknown> {
    if ((await this.api.get<{ is_installed: boolean }>("engine")).is_installed) return nothing;
    return html`<p class="empty-state" role="note">${t("questions.install")} <code>pip install '.[questions]'</code></p>`;
  }
}

export const studyTitle = (study: Study | undefined): string => study?.title || t("questions.untitled");
export const statusText = (site: Site): string => t(`questions.status.${site.status}`);
export const statusTag = (site: Site): unknown => tag(statusText(site), TONES[site.status]);
export const budgetText = (table: Table): string =>
  table.mode === "noisy" ? t("questions.budgetLeft", { left: number(table.budget_left), budget: number(table.budget) }) : t(table.mode === "secure" ? "secure.mode" : "questions.exact");

function columnText({ name, values, low, high }: StudyColumn): string {
  if (low !== null && high !== null) return t("questions.range", { name, low: String(low), high: String(high) });
  return values.length ? `${name} (${values.join(", ")})` : name;
}

export function studyDetails(study: Study, others: [string, unknown][] = []): unknown {
  const definition = (view: string): unknown => html`<details><summary>${t("questions.definition", { resource: JSON.parse(view).resource })}</summary>
    <pre class="view-definition">${JSON.stringify(JSON.parse(view), null, 2)}</pre></details>`;
  return html`${summaryList([...others, [t("questions.columns"), bullets(study.columns.map(columnText))]])}${study.views.map(definition)}`;
}

export function resultsTable(inquiry: Inquiry): unknown {
  const rows = inquiry.sites.some((site) => site.status === "answered") ? inquiry.results : [];
  const rounded = (value: number | null): number | null => (value === null ? null : Math.round(value * 10) / 10);
  const hasMeans = rows.some((row) => row.mean !== null);
  return html`<h3>${t("questions.results")}</h3>${worklist<Result>({
    name: "results", caption: t("questions.results"), empty: t("questions.noResults"), rows, key: (row) => rows.indexOf(row),
    columns: [
      { label: t("questions.question"), value: (row) => row.question },
      { label: t("questions.group"), value: (row) => row.group },
      { label: t("questions.patients"), type: "number", value: (row) => row.count },
      { label: t("questions.margin"), type: "number", value: (row) => row.margin, exportOnly: !inquiry.cost },
      { label: t("questions.mean"), type: "number", value: (row) => rounded(row.mean), exportOnly: !hasMeans },
      { label: t("questions.meanMargin"), type: "number", value: (row) => (row.mean === null ? null : rounded(row.mean_margin)), exportOnly: !hasMeans || !inquiry.cost },
      { label: t("questions.institutions"), type: "number", value: (row) => row.institutions },
      { label: t("questions.withheld"), value: (row) => row.withheld.join("; "), exportOnly: !rows.some((row) => row.withheld.length) },
    ],
  })}${rows.length && inquiry.cost ? html`<p class="field-hint">${t("questions.noiseNote")}</p>` : nothing}`;
}
