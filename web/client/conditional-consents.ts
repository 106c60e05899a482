// Grants consents that apply to selected records, like client/operations/consent/conditional_consents.py.

import { fromHex, join, toHex } from "../msgpack.js";
import { toBase64 } from "./base64.js";
import { SINGLE_USE, encrypt, sealTo } from "./boxes.js";
import { encode } from "./codec.js";
import { revoke } from "./consents.js";
import { tagged } from "./hash.js";
import { nodesOf } from "./institutions.js";
import { Refused } from "./refused.js";
import { pause } from "./rpc.js";
import { type Session, newId } from "./session.js";
import { sodium } from "./sodium.js";

const MAGIC = "consilium obligations 1\n";
const LENGTH_BYTES = 4;
const KEY_BYTES = 32;
/** The conditions are padded to a multiple of this size, which conceals their length. */
const GRAIN_BYTES = 1024;
const SLOTS_MAX = 16;
/** A custodian accepts the conditions only after it has committed the consent, and it may be a block behind. */
const DELIVERY_ATTEMPTS = 20;
const DELIVERY_PAUSE_MS = 500;

interface Epoch {
  custodians: string[];
  commitments: string[];
}

/** A consent to grant. Each provision has the condition at the same index. */
export interface ConditionalConsent {
  /** The default is a random ID. */
  id?: string;
  provisions: object[];
  conditions: object[];
}

/** Grants a consent with one provision and its condition. If too few custodians receive the condition, it revokes the consent and throws. */
export async function grantConditional(session: Session, epoch: Epoch, provision: object, condition: object): Promise<string> {
  const provisions = [{ depth: 0, not_before: 0, conditional: true, ...provision }];
  return (await replaceConsents(session, [epoch], [{ provisions, conditions: [condition] }]))[0];
}

/**
 * Revokes some consents and grants others in one transaction, and returns the new IDs. If too few custodians of an epoch receive the
 * conditions, it throws. It then also revokes the new consents, unless that would end the protection of those that they replace.
 */
export async function replaceConsents(session: Session, epochs: Epoch[], consents: ConditionalConsent[], revokedIds: string[] = []): Promise<string[]> {
  const custodians = [...new Set(epochs.flatMap((epoch) => epoch.custodians))];
  const holders = [...custodians, session.identity].slice(0, SLOTS_MAX);
  const keys: string[] = await Promise.all(holders.map(async (id) => (await session.state("identity", id)).encryption_key));
  const grants = consents.map(({ id, provisions, conditions }) => {
    const consent = id ?? newId();
    return { consent, provisions, sealed: sealConditions(session.chainId, consent, conditions, keys) };
  });
  await session.submit([
    ...revokedIds.map((consent) => ["consent.revoke", { consent }]),
    ...grants.map(({ consent, provisions, sealed }) =>
      ["consent.grant", { consent, patient: session.identity, provisions, obligations: toHex(tagged("consilium/envelope/1", sealed)), transferable: false }]),
  ] as [string, object][]);
  const [reachedIds, failures] = [new Set<string>(), [] as unknown[]];
  await Promise.all([...(await nodesOf(session, custodians))].map(async ([custodian, node]) => {
    try {
      for (const { consent, sealed } of grants) await deliver(node, consent, sealed);
      reachedIds.add(custodian);
    } catch (error) {
      failures.push(error);
    }
  }));
  const isDelivered = epochs.every((epoch) => epoch.custodians.filter((id) => reachedIds.has(id)).length >= epoch.commitments.length);
  if (isDelivered || !grants.length) return grants.map(({ consent }) => consent);
  for (const { consent } of revokedIds.length ? [] : grants) await revoke(session, consent);
  throw failures[0] ?? new Refused("rpc.unreachable");
}

async function deliver(node: Session["rpc"], consent: string, sealed: Uint8Array): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      return void (await node.call("custodian.conditions", { consent, sealed: toBase64(sealed) }));
    } catch (error) {
      if (!(error instanceof Refused) || error.code !== "consent.unknown" || attempt === DELIVERY_ATTEMPTS) throw error;
      await pause(DELIVERY_PAUSE_MS);
    }
  }
}

/** Encrypts conditions for these X25519 keys, like `seal_conditions` in client/crypto/obligations.py. */
function sealConditions(chainId: string, consent: string, conditions: object[], recipients: string[]): Uint8Array {
  const document = encode("Conditions", { version: 1, chain_id: chainId, consent, conditions: conditions.map((condition, provision) => ({ ...condition, provision })) });
  const plain = new Uint8Array(Math.ceil((LENGTH_BYTES + document.length) / GRAIN_BYTES) * GRAIN_BYTES);
  new DataView(plain.buffer).setUint32(0, document.length);
  plain.set(document, LENGTH_BYTES);
  const key = sodium.randombytes_buf(KEY_BYTES);
  return join(new TextEncoder().encode(MAGIC), encode("SealedConditions", {
    slots: recipients.map((recipient) => sealTo(fromHex(recipient), key)),
    key_commitment: toHex(tagged("consilium/obligations-key/1", key)),
    body: encrypt(key, SINGLE_USE, plain, tagged("consilium/obligations/1", fromHex(chainId))),
  }));
}
