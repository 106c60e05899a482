// The care plans and the reminders of preventive care on a patient's *Home*. The browser evaluates them from the decrypted chart.

import { html, nothing } from "lit";
import { type Activity, activitiesOf, hasRunOut, isTracked, type Status } from "../../clinical/care-plans.ts";
import { object, objects, text } from "../../clinical/elements.ts";
import { isAccountLink } from "../records/account-links.ts";
import { loadNames, sourceName } from "../chart/source-names.ts";
import { isoDay } from "../parts/columns.ts";
import { recordedDay } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { SourceController } from "../records/controller.ts";
import type { ChartSource, SourceRecord } from "../records/source.ts";
import { dueText, statusTag } from "./report.ts";
import { t } from "./texts.ts";

const OPEN_STATUSES: Status[] = ["due", "overdue", "missed", "unknown"];

/** Returns a time with the browser's offset, so that its text begins with the local day. */
function localTime(time: Date): string {
  const offsetMinutes = -time.getTimezoneOffset();
  const offset = new Date(Math.abs(offsetMinutes) * 60_000).toISOString().slice(11, 16);
  return `${new Date(time.getTime() + offsetMinutes * 60_000).toISOString().slice(0, 19)}${offsetMinutes < 0 ? "-" : "+"}${offset}`;
}

class PlanCards extends Part {
  declare source: ChartSource;
  protected readonly controller = new SourceController(this, () => this.source);
  readonly #requestedNames = new Set<string>();

  #name(author: string): string {
    if (!this.#requestedNames.has(author)) {
      this.#requestedNames.add(author);
      loadNames(this.source.session, [author]).then(() => this.requestUpdate(), () => {}); // The card then shows the id.
    }
    return sourceName(this.source.session, author);
  }

  #activity({ title, current, occurrences }: Activity<SourceRecord>): unknown {
    const { day, record } = occurrences.findLast((occurrence) => occurrence.day) ?? {};
    return html`<li><p><b dir="auto">${title}</b> ${statusTag(current.status)}</p>
      <p class="soft">${current.status === "completed" ? nothing : t("plans.dueOn", { day: dueText(current.time ?? current.due) })}
        ${day && record ? t("plans.lastDone", { day: recordedDay(day), institution: this.#name(record.source) }) : nothing}</p></li>`;
  }

  #card(plan: SourceRecord, hasLinkedAccount: boolean): unknown {
    const { resource } = plan;
    // A plan with a sensitive activity is sensitive itself, so the ordinary records decide about any other plan.
    const state = this.source.availability("results");
    const isComplete = !hasLinkedAccount && (state === "complete" || (state === "partial" && plan.categories.length === 0));
    const today = isoDay(new Date());
    const activities = activitiesOf(plan, this.source.records, localTime(new Date()), isComplete).filter(({ current }) => current.status !== "not-prescribed");
    const isOpen = ({ current }: Activity<SourceRecord>) => OPEN_STATUSES.includes(current.status);
    const [title, institution] = [text(resource.title), this.#name(plan.source)];
    const isProposal = resource.intent === "proposal";
    if (isProposal && !activities.some(isOpen)) return nothing;
    const goals = objects(resource.contained).filter(({ resourceType }) => resourceType === "Goal").map((goal) => text(object(goal.description).text));
    const list = (shown: Activity<SourceRecord>[]) => (shown.length ? html`<ul class="plan-activities">${shown.map((activity) => this.#activity(activity))}</ul>` : nothing);
    const content = isProposal ? html`<h2 dir="auto">${t("plans.home.reminder", { title })}</h2><p>${t("plans.home.ask", { institution })}</p>`
      : html`<h2 dir="auto">${t("plans.home.title", { title })}</h2>
        ${hasRunOut(resource, today) ? html`<p>${t("plans.home.runOut", { institution })}</p>` : nothing}
        ${list(activities.filter(isOpen))}
        <details><summary>${t("plans.home.whole")}</summary><p class="soft">${t("plans.home.from", { institution })}</p>
          ${goals.map((goal) => html`<p dir="auto">${t("plans.home.goal", { goal })}</p>`)}${list(activities.filter((activity) => !isOpen(activity)))}</details>`;
    // Others may see the screen, so a sensitive plan opens only on request.
    return html`<section class="plan-card">${plan.categories.length ? html`<details><summary>${t("plans.home.sensitive")}</summary>${content}</details>` : content}</section>`;
  }

  override render(): unknown {
    const { records, loading } = this.source;
    if (loading) return nothing; // A result that is still being decrypted must not look overdue.
    if (records.some(({ resource, confirmed }) => confirmed && (resource.deceasedBoolean || resource.deceasedDateTime))) return nothing;
    const hasLinkedAccount = records.some(isAccountLink);
    return records.filter(({ resource, confirmed }) => confirmed && isTracked(resource) && resource.status === "active").map((plan) => this.#card(plan, hasLinkedAccount));
  }
}
customElements.define("cs-plan-cards", PlanCards);
