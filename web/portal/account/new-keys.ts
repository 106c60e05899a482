// Moves this device to new keys when the patient removes a lost device.
//
// The new wallet is stored beside the old one before the ledger learns of it, so that a closed tab cannot lock the patient out.

import { fromBase64, toBase64 } from "../../client/base64.js";
import { deliverShares } from "../../client/enrolment.js";
import { removeDevice } from "../../client/lost-keys.ts";
import type { Session } from "../../client/session.js";
import { sodium } from "../../client/sodium.js";
import { Wallet } from "../../client/wallet.js";
import { toHex } from "../../msgpack.js";
import { CHEAP, type Home } from "../home.js";
import { NEXT_WALLET } from "./offers.ts";

async function nextWallet(home: Home): Promise<Wallet | null> {
  const stored: { file: string; secret: string } | null = home.things(NEXT_WALLET);
  return stored && Wallet.opened(fromBase64(stored.file), stored.secret);
}

/** Replaces the patient's keys, and continues the session with the new ones. Returns false if a linked account may still have other keys. */
export async function replaceKeys(session: Session, home: Home): Promise<boolean> {
  await replaceOwnKeys(session, home);
  const { replaceLinkedKeys } = await import("./linked-claims.ts");
  return navigator.locks.request(`linked accounts ${session.identity}`, () => replaceLinkedKeys(session, home)).catch(() => false);
}

function replaceOwnKeys(session: Session, home: Home): Promise<void> {
  return navigator.locks.request(`new keys ${session.identity}`, async () => {
    await home.note({}); // This loads what another tab has stored.
    if (await resumeReplacement(session, home)) return;
    const fresh = (await nextWallet(home)) ?? (await Wallet.create(session.wallet.label, "patient"));
    const save = async (wallet: Wallet): Promise<void> => {
      const secret = toHex(sodium.randombytes_buf(32));
      const file = toBase64(await wallet.sealed(secret, CHEAP));
      await home.keepThings(NEXT_WALLET, () => ({ file, secret }));
    };
    try {
      await (await import("./linked-claims.ts")).keepFormerWallet(session, home);
      await adopt(session, home, await removeDevice(session, fresh, save));
    } catch (error) {
      // The ledger may have accepted the keys although its answer was lost.
      if (!(await resumeReplacement(session, home))) throw error;
    }
  });
}

/** Switches to the stored new wallet if the ledger has accepted its key, and returns whether it has. */
export async function resumeReplacement(session: Session, home: Home): Promise<boolean> {
  const wallet = await nextWallet(home);
  if (!wallet || (await session.state("key", wallet.signingKey))?.revoked_ms !== null) return false;
  await adopt(session, home, wallet);
  return true;
}

async function adopt(session: Session, home: Home, wallet: Wallet): Promise<void> {
  await home.owing(true);
  await home.save(wallet);
  await home.keepThings(NEXT_WALLET, () => null);
  session.wallet = home.wallet;
  // If a custodian is unreachable, the next login delivers its shares.
  await deliverShares(session).then(() => home.owing(false), () => {});
}
