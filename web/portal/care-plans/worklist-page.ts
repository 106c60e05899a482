// The team's worklist (`#/plans`): the next occurrence of each activity in the institution's care plans.

import { html, nothing } from "lit";
import type { Status } from "../../clinical/care-plans.ts";
import { actionButton, backLink, isoDay, worklist, WorkPage } from "../parts/kit.ts";
import { lastDone, type Report, type ReportedActivity, type ReportedPlan, ROOT, statusTag } from "./report.ts";
import { t } from "./texts.ts";

interface WorklistPage { patients: Report[]; unchecked: number; next_page?: number }

interface Row { id: string; patient: string; name: string; plan: string; activity: ReportedActivity }

const URGENCY: Status[] = ["overdue", "missed", "due", "unknown", "not-prescribed", "reported", "upcoming", "completed"];

const rank = ({ activity }: Row): string => `${URGENCY.indexOf(activity.current.status)} ${activity.current.due}`;

/** Returns a plan's activities, and the task of renewing it if its last date has passed. */
function tasksOf({ activities, run_out: hasRunOut }: ReportedPlan): ReportedActivity[] {
  if (!hasRunOut) return activities;
  return [...activities, { index: -1, title: t("plans.renew"), current: { due: isoDay(new Date()), status: "due" }, occurrences: [] }];
}

function rowsOf({ patient, name, plans }: Report): Row[] {
  const id = patient.replace("Patient/", "");
  return plans.flatMap((plan) => tasksOf(plan).map((activity) =>
    ({ id: `${plan.reference} ${activity.index}`, patient: id, name: name || t("person.nameless"), plan: plan.title, activity })));
}

class PlansPage extends WorkPage {
  protected readonly application = "";
  #rows = new Map<string, Row>();
  #unchecked = 0;
  #nextPage: number | undefined;

  override async load(): Promise<void> {
    [this.#rows, this.#unchecked, this.#nextPage] = [new Map(), 0, 0];
    await this.#loadMore();
  }

  /** Each chart is opened and logged, so the page checks further patients only on request. */
  async #loadMore(): Promise<void> {
    const page = await this.api.get<WorklistPage>(`${ROOT}/worklist`, { page: this.#nextPage });
    for (const row of page.patients.flatMap(rowsOf)) this.#rows.set(row.id, row);
    [this.#unchecked, this.#nextPage] = [this.#unchecked + page.unchecked, page.next_page];
    this.requestUpdate();
  }

  override view(): unknown {
    return html`${backLink("#/patients", t("overdue.back"))}
      ${this.#unchecked ? html`<p class="chart-notice">${t("plans.unchecked", { count: this.#unchecked })}</p>` : nothing}
      ${worklist<Row>({
        name: "plans", caption: t("plans.title"), empty: t("plans.worklist.empty"), key: (row) => row.id, href: (row) => `#/chart/${row.patient}`,
        rows: [...this.#rows.values()].toSorted((a, b) => rank(a).localeCompare(rank(b))),
        columns: [
          { label: t("overdue.patient"), value: (row) => row.name },
          { label: t("plans.plan"), filter: true, value: (row) => row.plan },
          { label: t("plans.activity"), value: (row) => row.activity.title },
          { label: t("plans.due"), type: "date", value: (row) => row.activity.current.due },
          { label: t("overdue.status"), filter: true, value: (row) => t(`plans.status.${row.activity.current.status}`),
            render: (row) => statusTag(row.activity.current.status) },
          { label: t("overdue.details"), value: (row) => lastDone(row.activity) },
        ],
      })}
      ${this.#nextPage === undefined ? nothing : actionButton({ label: t("overdue.more"), run: () => this.#loadMore() })}
      <p class="soft plan-limits">${t("plans.unknown")} ${t("plans.limits")}</p>`;
  }
}
customElements.define("cs-plans", PlansPage);
