// <cs-critical-items .shift> shows the inbox's critical items on the start page, and counts the others.

import { html, nothing } from "lit";
import { clockAt } from "../chart/workspace/marks.ts";
import { isCutOff } from "../parts/outage.ts";
import { Part } from "../parts/part.js";
import { treatsPatients } from "../parts/permissions.ts";
import type { Shift } from "../shift/shift.js";
import { RANKS } from "./api.ts";
import { itemHeading, summaryOf } from "./item.ts";
import { RankedList } from "./ranked-list.ts";
import { t } from "./texts.ts";

class CriticalItems extends Part {
  static override properties = { isClinician: { state: true } };
  declare shift: Shift;
  declare isClinician: boolean;
  readonly #list = new RankedList(this, { rank: "critical" });

  override connectedCallback(): void {
    super.connectedCallback();
    void treatsPatients(this.shift).then((treats) => (this.isClinician = treats));
  }

  /** Staff who treat no patients see this only if an application has work for them. */
  override render(): unknown {
    const { page, items, error, checkedMs, watcher } = this.#list;
    if (!this.isClinician && !watcher.openCount) return nothing;
    const counts = RANKS.filter((rank) => page?.totals?.[rank]).map((rank) => `${t(`today.rank.${rank}`)}: ${page!.totals![rank]}`);
    const emptyKey = isCutOff() ? "today.empty.outage" : counts.length ? "today.noCritical" : "today.empty.all";
    const hasFailed = Boolean(error || watcher.error);
    return html`<section aria-labelledby="critical-items"><header><h2 id="critical-items">${t("today.criticalItems")}</h2>
        <p class="soft" role="status">${counts.join(" · ")}</p><a href="#/work-inbox">${t("today.openInbox")}</a></header>
      ${hasFailed ? html`<p class="field-error">${t("today.outdated", { time: clockAt(checkedMs) })}</p>` : nothing}
      ${items.length ? html`<ul class="work-items">${items.map((item) => html`<li class="critical">
          <a class="item-row" href="#/work-inbox/${item.id}">${itemHeading(item)}${summaryOf(item)}</a></li>`)}</ul>`
        : page ? html`<p class="empty-state">${t(emptyKey, { time: clockAt(checkedMs) })}</p>` : hasFailed ? nothing : html`<p class="busy">${t("shell.loading")}</p>`}</section>`;
  }
}
customElements.define("cs-critical-items", CriticalItems);
