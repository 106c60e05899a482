// Stores a patient's text in one institution's database, where the patient's erasure reaches it (client/deposits.py).

import { fromHex, packed, toHex } from "../msgpack.js";
import { toBase64 } from "./base64.js";
import { sealTo } from "./boxes.js";
import { tagged } from "./hash.js";
import { nodesOf } from "./institutions.js";
import { Refused } from "./refused.js";
import type { Session } from "./session.js";
import { sodium } from "./sodium.js";

const TICKET_BYTES = 16;
const UNSUPPORTED = new Set(["readings.not_yours", "rpc.unknown_method"]);

/** A text about the application's object `reference`. It replaces the earlier one, and an empty text deletes that. */
export interface Deposit {
  application: string;
  reference: string;
  /** The secret with which readers fetch the text. The default is a random one. */
  ticket?: Uint8Array;
  text: string;
  untilMs: number;
}

/** Returns the pointer to put into private data, or null if the institution has no node that takes deposits. */
export async function deposit(session: Session, institution: string, given: Deposit): Promise<string | null> {
  const { application, reference, ticket = sodium.randombytes_buf(TICKET_BYTES), text, untilMs } = given;
  const { clock, validators } = await session.rpc.call("node.status");
  if (!validators.some((one: { institution: string }) => one.institution === institution)) return null;
  const { value: recipient } = await session.stateAt("identity", institution);
  const askedMs = clock?.time_ms ?? Date.now();
  const fields = [fromHex(session.identity), application, fromHex(reference), ticket, text, BigInt(untilMs)];
  const request = packed([fromHex(session.chainId), fromHex(institution), fields, BigInt(askedMs)]);
  const [node] = (await nodesOf(session, [institution])).values();
  try {
    await node.call("patients.deposit", {
      sealed: toBase64(sealTo(fromHex(recipient.encryption_key), packed(fields))),
      key: session.wallet.signingKey,
      asked_ms: askedMs,
      signature: toHex(session.wallet.sign(tagged("consilium/deposit-request/1", request))),
    });
  } catch (error) {
    if (error instanceof Refused && UNSUPPORTED.has(error.code)) return null;
    throw error;
  }
  return `consilium:deposit/${toHex(ticket)}`;
}
