// Backs up which compartment holds which category, so that a patient with a new wallet can tell them apart again.
//
// Each custodian stores a key, and the map encrypted under the previous custodian's key. No custodian can read or alter
// the map alone, and each releases its part only to the patient's current key.

import { fromHex, toHex } from "../msgpack.js";
import { fromBase64, toBase64 } from "./base64.js";
import { decrypt, encrypt, SINGLE_USE } from "./boxes.js";
import { deposit } from "./deposits.ts";
import { CLASSES, classCommitment, classesOf } from "./enrolment.js";
import { Refused, require } from "./refused.js";
import type { Session } from "./session.js";
import { sodium } from "./sodium.js";

export const BACKUP_APPLICATION = "recovery";
const REFERENCE = "00".repeat(16);

/**
 * Returns the custodians of the patient's sensitive records without former members, which an erased compartment still names.
 * The node's list of members is not certified, so it may never leave one custodian with the whole backup.
 */
export async function backupCustodians(session: Session): Promise<string[]> {
  const custodians = await sensitiveCustodians(session);
  const { validators }: { validators: { institution: string }[] } = await session.rpc.call("node.status");
  const remaining = custodians.filter((custodian) => validators.some(({ institution }) => institution === custodian));
  return remaining.length > 1 ? remaining : custodians;
}

async function sensitiveCustodians(session: Session): Promise<string[]> {
  const { compartments } = await session.state("patient", session.identity);
  // Only one compartment is general.
  for (const id of compartments.slice(0, 2)) {
    const { general, epoch } = await session.state("compartment", id);
    if (!general) return (await session.state("epoch", id, epoch)).custodians;
  }
  return [];
}

/** Stores the backup, and returns whether every custodian has taken its part. */
export async function backUpClasses(session: Session, custodians: string[]): Promise<boolean> {
  const plain = new TextEncoder().encode(JSON.stringify(await classesOf(session)));
  const keys = custodians.map(() => sodium.randombytes_buf(32));
  const stored = await Promise.all(custodians.map((custodian, at) => {
    const sealed = encrypt(keys.at(at - 1), SINGLE_USE, plain, fromHex(session.identity));
    const text = `${toHex(keys[at])} ${toBase64(sealed)}`;
    return deposit(session, custodian, { application: BACKUP_APPLICATION, reference: REFERENCE, text, untilMs: Number.MAX_SAFE_INTEGER });
  }));
  return stored.every(Boolean);
}

/** Combines the custodians' parts, and returns each compartment's category, or null if no two parts fit. */
export function combineBackup(patient: string, parts: string[], isSoleCustodian: boolean): Record<string, string> | null {
  const pieces = parts.filter((part) => /^[0-9a-f]{64} \S+$/.test(part)).map((part) => part.split(" "));
  for (const keyHolder of pieces) {
    // One custodian's own key and ciphertext would prove nothing, because it could have made both.
    for (const [, sealed] of pieces.filter((piece) => piece !== keyHolder || isSoleCustodian)) {
      try {
        return JSON.parse(new TextDecoder().decode(decrypt(fromHex(keyHolder[0]), SINGLE_USE, fromBase64(sealed), fromHex(patient))));
      } catch (error) {
        if (!(error instanceof Refused)) throw error;
      }
    }
  }
  return null;
}

/** Publishes commitments to these categories under the session's wallet, whose recovery words then restore them too. */
export async function recommitClasses(session: Session, classes: Record<string, string>): Promise<void> {
  const { compartments }: { compartments: string[] } = await session.state("patient", session.identity);
  const codes = compartments.map((id) => CLASSES.indexOf(classes[id]));
  require(!codes.includes(-1), "records.class_map_wrong", session.identity);
  await session.act("recovery.recommit", { class_commitments: compartments.map((id, at) => classCommitment(session, id, codes[at])) });
}
