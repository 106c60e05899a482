// The patient's accounts at other hospitals: she opens those that are hers, and sees how far the others have come.

import { html, nothing } from "lit";
import type { Session } from "../../client/session.js";
import { type AccountProgress, withdrawClaim } from "../account/linked-claims.ts";
import { recoveryNumber } from "../account/recoveries.ts";
import { Home } from "../home.js";
import { actionButton } from "../parts/action-button.ts";
import { moment } from "../parts/language.js";
import { name } from "../parts/sentence.js";
import { t } from "./texts.ts";

/** `session` and `home` are those of the account with which she has logged in. `openAccount` is the one that the portal shows. */
export interface LinkedListOptions {
  session: Session;
  home: Home;
  openAccount: string;
  enter: (home: Home) => void;
  reload: () => Promise<void>;
}

function describe({ status, is_claimable: isClaimable, generation, wallet }: AccountProgress): string {
  if (!isClaimable) return t(generation ? "accounts.otherKeys" : "accounts.atReception");
  if (!status || status.stage === "uploading" || status.stage === "expired") return t("accounts.unsent");
  if (status.needs_identity_check) return t("accounts.check", { number: recoveryNumber(wallet.signingKey).replace(/\B(?=(\d{4})+$)/g, " ") });
  return status.stage === "waiting" ? t("accounts.waiting", { when: moment(status.ready_ms ?? 0) }) : t(`accounts.${status.stage}`);
}

async function homeOf({ wallet }: AccountProgress, mainHome: Home): Promise<Home> {
  const { chainId, network, genesis } = mainHome.kept;
  const home = Object.assign(await Home.ofGuest(wallet, { chainId, network, genesis }), { main: mainHome });
  await home.owing(wallet.compartments.length > 0);
  return home;
}

function row(linked: AccountProgress, { session, home, openAccount, enter, reload }: LinkedListOptions): unknown {
  if (linked.account === openAccount) return html`<p>${t("accounts.shown")}</p>`;
  if (linked.isOwned) return html`<p>${t("accounts.owned")}</p>${actionButton({ label: t("accounts.open"), run: async () => enter(await homeOf(linked, home)) })}`;
  const withdraw = async (): Promise<void> => {
    await withdrawClaim(session, linked);
    await reload();
  };
  const isOpen = linked.status && linked.status.stage !== "stopped";
  return html`<p>${describe(linked)}</p>${isOpen ? actionButton({ label: t("accounts.withdraw"), run: withdraw }) : nothing}`;
}

export function linkedList(accounts: AccountProgress[], options: LinkedListOptions): unknown {
  const { session, home, openAccount, enter } = options;
  return html`${accounts.length ? html`<h2>${t("accounts.title")}</h2><ul class="rows">${accounts.map((linked) => html`<li>
      <h3>${name(session, linked.institution)}</h3>${row(linked, options)}</li>`)}</ul>` : nothing}
    ${openAccount === session.identity ? nothing : html`<p><button class="second" @click=${() => enter(home)}>${t("accounts.back")}</button></p>`}`;
}
