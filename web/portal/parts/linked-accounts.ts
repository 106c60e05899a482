// Warns a patient, before they sign, that a block or an erasure does not reach their linked or merged accounts. The wallet derives the
// ids of its link records, as in client/linking/accounts.py, so no record is read.

import { html, nothing } from "lit";
import type { Session } from "../../client/session.js";
import { identityOf } from "../../client/wallet.js";
import { bigEndian, fromHex, toHex } from "../../msgpack.js";
import { t } from "./language.js";

const LINKS_MAX = 64;

/** Returns the accounts that are linked to the wallet's account. */
export async function linkedAccounts(session: Session): Promise<string[]> {
  const { wallet, identity } = session;
  const accounts: string[] = [];
  for (let number = 0; number < LINKS_MAX; number++) {
    const recordId = wallet.ownId("account link", bigEndian(number, 2));
    const record = await session.state("record", toHex(recordId));
    if (!record) break;
    const withdrawal = await session.state("erasure", toHex(wallet.ownId("end of an account link", recordId)));
    const pad = wallet.ownId("linked account", recordId);
    if (withdrawal?.requested_by !== identity) accounts.push(toHex(fromHex(record.bundle).map((byte, index) => byte ^ (pad[index] ?? 0))));
  }
  return accounts;
}

/** Returns the linked accounts, and those that an institution has merged with the wallet's account. */
export async function otherAccounts(session: Session): Promise<{ accounts: string[]; isComplete: boolean }> {
  const { mergedAccounts } = await import("../export/members.ts");
  let isComplete = true;
  const [linked, merged] = await Promise.all([linkedAccounts(session), mergedAccounts(session, () => (isComplete = false))]);
  return { accounts: [...new Set([...linked, ...merged.map(({ account }) => account)])], isComplete };
}

/** Returns whether providers may have linked the account. No wallet derives those links, and only a block passes through them. */
async function mayHaveProviderLinks(session: Session): Promise<boolean> {
  return Boolean(await session.state("sharing_rule").catch(() => true));
}

/** Renders the warning. A representative's wallet and a recovered wallet cannot find every link, so they get a general one. */
export async function linkedAccountsWarning(session: Session, patient: string, action: "block" | "erase" | "withhold", coveredIds: string[] = []): Promise<unknown> {
  const { accounts: allAccounts = [], isComplete = false } = (patient === session.identity && (await otherAccounts(session).catch(() => null))) || {};
  const accounts = allAccounts.filter((account) => !coveredIds.includes(account));
  const providers = action !== "block" && (await mayHaveProviderLinks(session)) ? html`<p class="provider-links"><b>${t("linked.providers")}</b></p>` : nothing;
  if (accounts.length) {
    return html`<p class="linked-accounts"><b>${t(`linked.${action}`)}</b>${accounts.map((account) => html` <span class="code">${account}</span>`)}</p>${providers}`;
  }
  const findsAllLinks = isComplete && identityOf(session.wallet.signingKey) === patient;
  return findsAllLinks || providers !== nothing ? providers : html`<p class="soft">${t("linked.unknown")}</p>`;
}
