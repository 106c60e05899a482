// The worklists of referrals and laboratory orders: `#/referrals/received`, `#/referrals/sent`, and each with `/closed`.
// `#/referrals/ID` shows one. Every load appears in the patients' logs, so the page does not poll.

import { html, nothing } from "lit";
import { pause } from "../../client/rpc.js";
import { loadNames, sourceName } from "../chart/source-names.ts";
import { actionButton, backLink, worklist, WorkPage } from "../parts/kit.ts";
import "./detail.ts";
import type { StaffReferral } from "./detail.ts";
import { stateTag, stateText, titleOf } from "./steps.ts";
import { t } from "./texts.ts";

const PATH = "/staff/referrals";
/** The gateway derives a step from the ledger, a moment after the write. */
const STEP_WAITS_MS = [300, 700, 1_500, 3_000];
const LISTS = ["received", "sent", "received/closed", "sent/closed"];

class ReferralsPage extends WorkPage {
  protected readonly application = "";
  #referrals: StaffReferral[] = [];
  #cursor: string | null = null;
  #defaultList = "received";

  get #id(): string {
    return /^[0-9a-f]{32}$/.test(this.path[0] ?? "") ? this.path[0] : "";
  }

  get #list(): string {
    return LISTS.find((list) => list === this.path.join("/")) ?? this.#defaultList;
  }

  override async load(): Promise<void> {
    if (this.#id) return this.#show([await this.api.get<StaffReferral>(`${PATH}/${this.#id}`)]);
    this.#defaultList = "received";
    await this.#loadPage([], undefined);
    if (this.path.join("") || this.#referrals.length > 0) return;
    // A doctor who has only sent referrals would otherwise read that there are none.
    this.#defaultList = "sent";
    await this.#loadPage([], undefined);
    if (this.#referrals.length === 0) this.#defaultList = "received";
  }

  async #loadPage(earlier: StaffReferral[], cursor: string | undefined): Promise<void> {
    const query = { role: this.#list.startsWith("sent") ? "sender" : "recipient", state: this.#list.endsWith("closed") ? "closed" : "open", cursor };
    const page = await this.api.get<{ referrals: StaffReferral[]; next: string | null }>(PATH, query);
    this.#cursor = page.next;
    await this.#show([...earlier, ...page.referrals]);
  }

  async #show(referrals: StaffReferral[]): Promise<void> {
    await loadNames(this.session, referrals.flatMap(({ sender, recipient }) => [sender, recipient]));
    this.#referrals = referrals;
    this.requestUpdate();
  }

  #awaitStep = async (notice: string): Promise<void> => {
    const stepCount = this.#referrals[0].steps.length;
    for (const waitMs of STEP_WAITS_MS) {
      await pause(waitMs);
      await this.refresh(notice);
      if (this.#referrals[0].steps.length > stepCount) return;
    }
  };

  override view(): unknown {
    if (this.#id) {
      const [referral] = this.#referrals;
      return html`${backLink(referral.role === "sender" ? "#/referrals/sent" : "#/referrals", t("referral.list"))}
        <cs-referral .shift=${this.shift} .referral=${referral} .done=${this.#awaitStep}></cs-referral>`;
    }
    const isSent = this.#list.startsWith("sent");
    const label = (list: string) => t(`referral.list.${list.replace("/", ".")}`);
    return html`<nav class="tabs" aria-label=${t("referral.list")}>
        ${LISTS.map((list) => html`<a href="#/referrals/${list}" aria-current=${list === this.#list ? "page" : nothing}>${label(list)}</a>`)}</nav>
      ${worklist<StaffReferral>({
        name: `referrals-${this.#list.replace("/", "-")}`, caption: label(this.#list), empty: t("referral.list.empty"), rows: this.#referrals,
        key: ({ id }) => id, href: ({ id }) => `#/referrals/${id}`,
        columns: [
          { label: t("referral.patient"), value: ({ patient }) => patient.name || t("person.nameless") },
          { label: t("referral.kind"), filter: true, value: ({ kind }) => t(`referral.kind.${kind}`) },
          { label: t("referral.title"), value: titleOf },
          { label: t(isSent ? "referral.to" : "referral.from"), filter: true, value: (row) => sourceName(this.session, isSent ? row.recipient : row.sender) },
          { label: t("referral.priority"), filter: true, value: ({ priority }) => priority && t(`referral.priority.${priority}`) },
          { label: t("referral.sent"), type: "date", value: ({ steps }) => steps[0].time_ms },
          { label: t("referral.state"), filter: true, value: stateText, render: stateTag },
        ],
      })}
      ${this.#cursor ? actionButton({ label: t("referral.more"), run: () => this.#loadPage(this.#referrals, this.#cursor ?? undefined) }) : nothing}`;
  }
}
customElements.define("cs-referrals", ReferralsPage);
