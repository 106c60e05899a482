// Stores a patient's text in one institution's database, where the patient's erasure reaches it (client/deposits.py).

import { fromHex, packed, toHex } from "../msgpack.js";
import { fromBase64, toBase64 } from "./base64.js";
import { openSealed, sealTo } from "./boxes.js";
import { tagged } from "./hash.js";
import { nodesOf } from "./institutions.js";
import { Refused } from "./refused.js";
import type { Session } from "./session.js";
import { sodium } from "./sodium.js";

const TICKET_BYTES = 16;
const POINTER = /^consilium:deposit\/([0-9a-f]{32})$/;
const UNSUPPORTED = new Set(["readings.not_yours", "rpc.unknown_method"]);

/** From this protocol version, a member without a validator can resolve a pointer too. */
const ANY_MEMBER_VERSION_MIN = 10;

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
  const { clock, rules, validators } = await session.rpc.call("node.status");
  const hasValidator = validators.some((validator: { institution: string }) => validator.institution === institution);
  if (!hasValidator && !(rules?.in_force?.shared >= ANY_MEMBER_VERSION_MIN)) return null;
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
    if (error instanceof Refused && (UNSUPPORTED.has(error.code) || (!hasValidator && error.code === "institutions.unreached"))) return null;
    throw error;
  }
  return `consilium:deposit/${toHex(ticket)}`;
}

/** Returns the deposited text if `text` is a pointer, and otherwise `text`. Returns null if the deposit is gone. */
export async function resolveDeposit(session: Session, institution: string, text: string): Promise<string | null> {
  const ticket = POINTER.exec(text)?.[1];
  if (!ticket) return text;
  const [recipient, nodes] = await Promise.all([session.state("identity", institution), nodesOf(session, [institution])]);
  const [node] = nodes.values();
  const reply = sodium.crypto_box_keypair();
  const request = sealTo(fromHex(recipient.encryption_key), packed([fromHex(ticket), reply.publicKey]));
  const { sealed } = await node.call("patients.deposited", { sealed: toBase64(request) });
  return sealed ? new TextDecoder().decode(openSealed(reply, fromBase64(sealed))) : null;
}
