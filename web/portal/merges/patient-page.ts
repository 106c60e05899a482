// *Other accounts*: the patient sees the accounts that a hospital has merged with hers, and how to link them.

import { html, nothing } from "lit";
import { type MergedAccount, mergedAccounts } from "../export/members.ts";
import { day } from "../parts/language.js";
import { linkedAccounts } from "../parts/linked-accounts.ts";
import { Page } from "../parts/page.js";
import { name, sentence } from "../parts/sentence.js";
import { t } from "./texts.ts";

class MergedPage extends Page {
  #merges: MergedAccount[] = [];
  #linked: string[] = [];
  /** The institutions that did not answer. */
  #silent: string[] = [];

  override async load(): Promise<void> {
    const silent: string[] = [];
    [this.#merges, this.#linked] = await Promise.all([mergedAccounts(this.session, (institution) => silent.push(institution)), linkedAccounts(this.session)]);
    this.#silent = silent;
  }

  override view(): unknown {
    const { session } = this;
    return html`${this.#silent.map((institution) => html`<p>${sentence("merged.silent", { who: name(session, institution) })}</p>`)}
      ${this.#merges.length ? html`<ul class="rows">${this.#merges.map(({ institution, account, time_ms: timeMs }) => html`<li>
          <p>${sentence("merged.line", { who: name(session, institution), when: day(timeMs) })} <span class="code">${account}</span></p>
          <p class="soft">${t(this.#linked.includes(account) ? "merged.linked" : "merged.unlinked")}</p></li>`)}</ul>
        <p>${t("merged.effect")}</p><p>${t("merged.wrong")}</p>${this.#offer()}`
      : html`<p>${t("merged.none")}</p>`}`;
  }

  #offer(): unknown {
    if (this.#merges.every(({ account }) => this.#linked.includes(account))) return nothing;
    return html`<h2>${t("merged.link")}</h2><p>${t("merged.link.why")}</p><p>${t("merged.link.how")}</p>
      <p><span class="code">consilium patients link --wallet FIRST --wallet SECOND</span></p>`;
  }
}
customElements.define("cs-merged", MergedPage);
