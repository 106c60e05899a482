// Decides at login whether a wallet can open its patient's records, and keeps the account recoverable.

import { BACKUP_APPLICATION, backupCustodians, backUpClasses, combineBackup, recommitClasses } from "../../client/class-backup.ts";
import { classesOf, deliverShares } from "../../client/enrolment.js";
import { Refused } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import type { Home } from "../home.js";

/** `unknown`: the ledger does not have the wallet's key yet. `unopened`: the patient has no compartments yet. */
export type Readiness = "unknown" | "revoked" | "unopened" | "uncategorised" | "ready";

export async function readinessOf(session: Session, home: Home): Promise<Readiness> {
  const key = await session.state("key", session.wallet.signingKey);
  if (!key) return "unknown";
  // This device may have replaced the keys itself, and was closed before it could switch to the new ones.
  if (key.revoked_ms !== null && !(await (await import("./new-keys.ts")).resumeReplacement(session, home))) return "revoked";
  if (!(await session.state("patient", session.identity))) return "unopened";
  // A wallet with compartment secrets has made the commitments itself, unless a recovery completed in place of its claim.
  if ((session.wallet.compartments.length && !home.kept.owes) || !home.isKept) return "ready";
  try {
    await classesOf(session);
    return "ready";
  } catch (error) {
    if (error instanceof Refused && error.code === "records.class_map_wrong") return "uncategorised";
    throw error;
  }
}

/** Restores the categories from the custodians' backup. It throws `portal.no_backup` if it finds none. */
export async function restoreClasses(session: Session): Promise<void> {
  const [{ fetchDeposits }, custodians] = await Promise.all([import("../export/members.ts"), backupCustodians(session)]);
  const failures: unknown[] = [];
  const parts = await fetchDeposits(session, BACKUP_APPLICATION, (error) => failures.push(error));
  const isSoleCustodian = custodians.length === 1;
  const texts = [...parts].filter(([institution]) => !isSoleCustodian || institution === custodians[0]).map(([, text]) => text);
  const classes = combineBackup(session.identity, texts, isSoleCustodian);
  if (!classes) throw failures[0] ?? new Refused("portal.no_backup");
  await recommitClasses(session, classes);
}

/** Backs up the categories, unless the current custodians already have them from this device. */
export async function ensureBackup(session: Session, home: Home): Promise<void> {
  const custodians = await backupCustodians(session);
  // Two backups must not interleave their parts.
  await navigator.locks.request(`backup ${session.identity}`, async () => {
    if (home.kept.backup === custodians.join()) return;
    if (!(await backUpClasses(session, custodians))) throw new Refused("portal.backup_incomplete");
    await home.note({ backup: custodians.join() });
  });
}

/** Finishes in the background what unreachable custodians have left undone, and claims the linked accounts. Whatever fails is repeated at the next login. */
export async function maintain(session: Session, home: Home): Promise<void> {
  const deliver = async (): Promise<void> => {
    await deliverShares(session);
    await home.owing(false);
  };
  const claimLinked = async (): Promise<void> => {
    if ((await session.state("account", session.identity))?.manager === null) await (await import("./linked-claims.ts")).claimLinkedAccounts(session, home);
  };
  await Promise.allSettled([home.kept.owes && deliver(), home.mayBackUp && ensureBackup(session, home), home.isKept && claimLinked()]);
}
