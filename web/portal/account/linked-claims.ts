// Claims the patient's linked accounts after she has enrolled once (applications/recovery/workflows/calls.py).
//
// A key belongs to one account, so the wallet derives another wallet for each linked account. The 24 words restore them all.

import { fromBase64, toBase64 } from "../../client/base64.js";
import { deliverShares } from "../../client/enrolment.js";
import { removeDevice } from "../../client/lost-keys.ts";
import { PatientChannel } from "../../client/patient-calls.ts";
import { isAway } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { sodium } from "../../client/sodium.js";
import { Wallet } from "../../client/wallet.js";
import { toHex } from "../../msgpack.js";
import { CHEAP, type Home } from "../home.js";
import { claimWith } from "./offers.ts";

/** The name under which the home stores the secrets of the linked accounts' compartments, by signing key. */
const SECRETS = "linked-account-secrets";
/** The name under which the home keeps replaced wallets, by signing key, until no linked account has their keys. */
const FORMER_WALLETS = "former-wallets";
/** A relay carries 10 KiB, and the identity check needs some of the rest. */
const PIECE_BYTES = 8 * 1024;
/** The errors of an account whose keys nobody can replace any more. */
const CLOSED_ACCOUNT = /^(death\.|erasure\.|identity\.suspended)/;

export interface LinkedAccount {
  account: string;
  institution: string;
  is_claimable: boolean;
  generation: number;
  compartments: string[];
}

export interface ClaimStatus {
  stage: "uploading" | "received" | "review" | "notice" | "waiting" | "proposed" | "expired" | "stopped";
  key: string;
  ready_ms: number | null;
  reason: string;
  needs_identity_check: boolean;
}

/** `status` is null without a claim, and undefined if a hospital that is needed has not answered. */
export interface AccountProgress extends LinkedAccount {
  wallet: Wallet;
  isOwned: boolean;
  status?: ClaimStatus | null;
}

const channelTo = (session: Session, institution: string): PatientChannel => new PatientChannel(session, "recovery", institution, session.identity);
const ownInstitution = async (session: Session): Promise<string> => (await session.state("identity", session.identity)).sponsor;

function walletFor(wallet: Wallet, home: Home, account: string): Wallet {
  const linkedWallet = wallet.forLinkedAccount(account);
  return linkedWallet.keeping(...(home.things(SECRETS)?.[linkedWallet.signingKey]?.compartments ?? []));
}

const saveSecrets = (home: Home, wallet: Wallet): Promise<void> =>
  home.keepThings(SECRETS, (stored) => ({ ...stored, [wallet.signingKey]: { account: wallet.identity, compartments: wallet.compartments } }));

const holdsAccount = async (session: Session, wallet: Wallet): Promise<boolean> => (await session.as(wallet).state("key", wallet.signingKey))?.revoked_ms === null;

async function listAccounts(session: Session): Promise<LinkedAccount[]> {
  // Only a patient who has claimed her account can have claimed others.
  if ((await session.state("account", session.identity))?.manager !== null) return [];
  try {
    return await channelTo(session, await ownInstitution(session)).call<LinkedAccount[]>("linked_accounts");
  } catch (error) {
    if ((error as { code?: string }).code === "rpc.unknown_method") return [];
    throw error;
  }
}

/** Claims each linked account that has no claim yet, and returns the progress of all of them. */
export function claimLinkedAccounts(session: Session, home: Home): Promise<AccountProgress[]> {
  return navigator.locks.request(`linked accounts ${session.identity}`, async () => {
    await replaceLinkedKeys(session, home);
    const accounts: AccountProgress[] = [];
    for (const linked of await listAccounts(session)) {
      const wallet = walletFor(session.wallet, home, linked.account);
      const isOwned = await holdsAccount(session, wallet);
      if (isOwned && !home.things(SECRETS)?.[wallet.signingKey]) await saveSecrets(home, wallet);
      // One hospital's outage must not hide the other accounts. The next login tries again.
      const status = linked.is_claimable ? await continueClaim(session, home, linked, wallet).catch(() => undefined) : null;
      accounts.push({ ...linked, wallet: walletFor(session.wallet, home, linked.account), isOwned, status });
    }
    return accounts;
  });
}

async function continueClaim(session: Session, home: Home, linked: LinkedAccount, wallet: Wallet): Promise<ClaimStatus | null> {
  const [holder, institution] = [channelTo(session, linked.institution), await ownInstitution(session)];
  const wanted = { account: linked.account, key: wallet.signingKey };
  let status = await holder.call<ClaimStatus | null>("claim_status", { account: linked.account });
  if (status?.stage === "stopped" && status.reason !== "keys") return status;
  await channelTo(session, institution).call("announce_key", wanted);
  if (status?.key === wallet.signingKey && !["uploading", "expired"].includes(status.stage)) return status;
  const check = await identityCheck(session, institution);
  const { wallet: claimingWallet, sealed } = await claimWith(session, linked, wallet);
  await saveSecrets(home, claimingWallet);
  const claim = fromBase64(sealed);
  for (let offset = 0; offset < claim.length; offset += PIECE_BYTES) {
    status = await holder.call<ClaimStatus>("upload_claim", { ...wanted, offset, size: claim.length, check }, claim.subarray(offset, offset + PIECE_BYTES));
  }
  return status;
}

/** Returns the second hospital's check, or null if there is none. It throws if a member that may have it is unreachable. */
async function identityCheck(session: Session, own: string): Promise<unknown> {
  const { validators }: { validators: { institution: string }[] } = await session.rpc.call("node.status");
  const members = [...new Set(validators.map(({ institution }) => institution))].filter((institution) => institution !== own);
  const answers = await Promise.allSettled(members.map((institution) => channelTo(session, institution).call("identity_check")));
  for (const answer of answers) if (answer.status === "fulfilled" && answer.value) return answer.value;
  for (const answer of answers) if (answer.status === "rejected" && isAway(answer.reason)) throw answer.reason;
  return null;
}

export const withdrawClaim = (session: Session, { account, institution }: LinkedAccount): Promise<unknown> =>
  channelTo(session, institution).call("withdraw_claim", { account });

/** Keeps the session's wallet, because only it can derive the keys that its linked accounts have now. */
export async function keepFormerWallet({ wallet }: Session, home: Home): Promise<void> {
  const secret = toHex(sodium.randombytes_buf(32));
  const file = toBase64(await wallet.sealed(secret, CHEAP));
  await home.keepThings(FORMER_WALLETS, (stored) => ({ ...stored, [wallet.signingKey]: { file, secret } }));
}

/**
 * Moves the linked accounts from the former wallets to the session's, because a lost device can derive the old keys.
 * Returns false if an account may still have other keys. Whatever an outage has prevented is tried again at each login.
 */
export async function replaceLinkedKeys(session: Session, home: Home): Promise<boolean> {
  const stored: Record<string, { file: string; secret: string }> = home.things(FORMER_WALLETS) ?? {};
  const formerKeys = Object.keys(stored).filter((key) => key !== session.wallet.signingKey);
  if (!formerKeys.length) return true;
  const formerWallets = await Promise.all(formerKeys.map((key) => Wallet.opened(fromBase64(stored[key].file), stored[key].secret)));
  // An account stays hers after its link has ended, so the device adds those that it remembers.
  const remembered = Object.values<{ account: string }>(home.things(SECRETS) ?? {});
  const listed = await listAccounts(session).catch(() => null);
  const outcomes = [];
  for (const account of new Set([...remembered, ...(listed ?? [])].map((linked) => linked.account))) {
    outcomes.push(await replaceKeysOf(session, home, account, formerWallets).catch((error) => (CLOSED_ACCOUNT.test(error.code ?? "") ? "safe" : "failed")));
  }
  const isFinished = listed !== null && !outcomes.includes("failed");
  if (isFinished) await home.keepThings(FORMER_WALLETS, (kept) => Object.fromEntries(Object.entries(kept ?? {}).filter(([key]) => !formerKeys.includes(key))));
  return isFinished && !outcomes.includes("foreign");
}

/** Returns `foreign` if one of her wallets has held the account, and another person has replaced its keys. */
async function replaceKeysOf(session: Session, home: Home, account: string, formerWallets: Wallet[]): Promise<"safe" | "foreign"> {
  const newWallet = walletFor(session.wallet, home, account);
  if (await holdsAccount(session, newWallet)) return "safe";
  let wasHers = false;
  for (const oldWallet of formerWallets.map((wallet) => walletFor(wallet, home, account))) {
    const key = await session.as(oldWallet).state("key", oldWallet.signingKey);
    wasHers ||= Boolean(key);
    if (key?.revoked_ms !== null) continue;
    const wallet = await removeDevice(session.as(oldWallet), newWallet, (saved) => saveSecrets(home, saved));
    // If a custodian is unreachable, opening the account delivers its shares.
    await deliverShares(session.as(wallet)).catch(() => {});
    return "safe";
  }
  return wasHers ? "foreign" : "safe";
}
