// The volunteers who are waiting to be contacted, and the patients whom the institution has invited.

import { html } from "lit";
import { t, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { titleOf, type Trial } from "./rows.ts";

interface Volunteer { id: string; trial: string; contact: string | null; invited_by: string }
interface Invited { trial: string; patient: string; answer_by: string }
interface Recruitment { trials: Trial[]; volunteers: Volunteer[]; invited: Invited[]; are_volunteers_truncated?: boolean; are_invited_truncated?: boolean }

class RecruitmentPage extends WorkPage {
  protected readonly application = "trials";
  #lists: Recruitment = { trials: [], volunteers: [], invited: [] };

  override async load(): Promise<void> {
    this.#lists = await this.api.get<Recruitment>("recruitment");
  }

  override view(): unknown {
    const { trials, volunteers, invited } = this.#lists;
    const titles = new Map(trials.map((one) => [one.id, titleOf(one)]));
    const trial = { label: t("participants.trial"), filter: trials.length > 1, value: (row: { trial: string }) => titles.get(row.trial) };
    return html`<h2>${t("recruitment.volunteers")}</h2>
      ${worklist<Volunteer>({
        name: "volunteers", caption: t("recruitment.volunteers"), empty: t("recruitment.noVolunteers"), rows: volunteers, key: (row) => row.id,
        isTruncated: this.#lists.are_volunteers_truncated ?? false,
        columns: [
          { label: t("recruitment.contact"), value: (row) => row.contact ?? t("recruitment.pending") },
          trial,
          { label: t("recruitment.invitedBy"), value: (row) => row.invited_by },
        ],
        actions: (row) => (row.contact && this.may("trials.manage") ? html`<a class="button second" href="#/participants/new/${row.trial}"
          aria-label="${t("participants.recordConsent")}: ${row.contact}">${t("participants.recordConsent")}</a>` : ""),
      })}
      <h2>${t("recruitment.invited")}</h2><p>${t("recruitment.invitedHint")}</p>
      ${worklist<Invited & { index: number }>({
        name: "invitations", caption: t("recruitment.invited"), empty: t("recruitment.noInvited"), sort: { column: 0 },
        rows: invited.map((row, index) => ({ ...row, index })), key: (row) => row.index, isTruncated: this.#lists.are_invited_truncated ?? false,
        columns: [
          { label: t("recruitment.patient"), value: (row) => row.patient },
          trial,
          { label: t("recruitment.answerBy"), type: "date", value: (row) => row.answer_by },
        ],
      })}`;
  }
}
customElements.define("cs-recruitment", RecruitmentPage);
