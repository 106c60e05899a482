// <cs-chart-message> starts a thread with the patient whose chart is open, and lists their earlier threads.

import { html, nothing } from "lit";
import type { ChartPage } from "consilium-web/portal/chart/extensions.ts";
import { t } from "consilium-web/portal/parts/kit.ts";
import { subjectOf } from "../thread-view.ts";
import type { PatientInbox } from "./rows.ts";
import { StaffPage } from "./staff-page.ts";

class ChartMessage extends StaffPage {
  static override properties = { page: { attribute: false } };
  declare page: ChartPage;
  #inbox: PatientInbox | undefined;

  override async load(): Promise<void> {
    const search = this.api.post<PatientInbox>("threads/search", { patient: this.page.patient }, crypto.randomUUID());
    [this.#inbox] = await Promise.all([search, this.loadDraftKey()]);
  }

  override view(): unknown {
    const inbox = this.#inbox!;
    return html`${this.newThreadForm(inbox, () => this.page.closePanel("message", t("inbox.sent")))}
      ${inbox.rows.length ? html`<details><summary>${t("inbox.earlierThreads")}</summary>
        <ul>${inbox.rows.map(({ thread }) => html`<li><a href="#/inbox/${thread.id}" dir="auto">${subjectOf(thread)}</a></li>`)}</ul></details>` : nothing}`;
  }
}
customElements.define("cs-chart-message", ChartMessage);
