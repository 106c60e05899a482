// *Other accounts*: the patient sees the accounts that a hospital has merged with hers, and how to link them. She also
// opens her accounts at other hospitals here.

import { html, nothing } from "lit";
import { isAway } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { type AccountProgress, claimLinkedAccounts } from "../account/linked-claims.ts";
import { type MergedAccount, mergedAccounts } from "../export/members.ts";
import type { Home } from "../home.js";
import { day } from "../parts/language.js";
import { linkedAccounts } from "../parts/linked-accounts.ts";
import { Page } from "../parts/page.js";
import { name, sentence } from "../parts/sentence.js";
import { linkedList } from "./linked-list.ts";
import { t } from "./texts.ts";

class MergedPage extends Page {
  #merges: MergedAccount[] = [];
  #linked: string[] = [];
  /** The institutions that did not answer. */
  #silent: string[] = [];
  #elsewhere: AccountProgress[] = [];

  get #mainSession(): Session {
    return this.home.main ? this.session.as(this.home.main.wallet) : this.session;
  }

  override async load(): Promise<void> {
    const silent: string[] = [];
    [this.#merges, this.#linked] = await Promise.all([mergedAccounts(this.session, (institution) => silent.push(institution)), linkedAccounts(this.session)]);
    this.#elsewhere = await claimLinkedAccounts(this.#mainSession, this.home.main ?? this.home).catch(async (error) => {
      if (!isAway(error)) throw error;
      const { sponsor } = await this.#mainSession.state("identity", this.#mainSession.identity);
      if (!silent.includes(sponsor)) silent.push(sponsor);
      return [];
    });
    this.#silent = silent;
  }

  override view(): unknown {
    const { session } = this;
    const enter = (home: Home): boolean => this.dispatchEvent(new CustomEvent("account", { detail: home, bubbles: true }));
    const options = { session: this.#mainSession, home: this.home.main ?? this.home, openAccount: session.identity, enter, reload: () => this.reload() };
    return html`${linkedList(this.#elsewhere, options)}${this.#silent.map((institution) => html`<p>${sentence("merged.silent", { who: name(session, institution) })}</p>`)}
      ${this.#merges.length ? html`<ul class="rows">${this.#merges.map(({ institution, account, time_ms: timeMs }) => html`<li>
          <p>${sentence("merged.line", { who: name(session, institution), when: day(timeMs) })} <span class="code">${account}</span></p>
          <p class="soft">${t(this.#linked.includes(account) ? "merged.linked" : "merged.unlinked")}</p></li>`)}</ul>
        <p>${t("merged.effect")}</p><p>${t("merged.wrong")}</p>${this.#offer()}`
      : this.#elsewhere.length ? nothing : html`<p>${t("merged.none")}</p>`}`;
  }

  #offer(): unknown {
    if (this.#merges.every(({ account }) => this.#linked.includes(account))) return nothing;
    return html`<h2>${t("merged.link")}</h2><p>${t("merged.link.why")}</p><p>${t("merged.link.how")}</p>
      <p><span class="code">consilium patients link --wallet FIRST --wallet SECOND</span></p>`;
  }
}
customElements.define("cs-merged", MergedPage);
