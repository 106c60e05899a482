// Grants consents that apply to selected records, like `grant_provisions` in client/operations/consent/consent.py.

import { fromHex, join, toHex } from "../msgpack.js";
import { toBase64 } from "./base64.js";
import { SINGLE_USE, encrypt, sealTo } from "./boxes.js";
import { encode } from "./codec.js";
import { FOREVER, revoke } from "./consents.js";
import { tagged } from "./hash.js";
import { nodesOf } from "./institutions.js";
import { Refused } from "./refused.js";
import { pause } from "./rpc.js";
import { type Session, newId } from "./session.js";
import { sodium } from "./sodium.js";

const MAGIC = "consilium obligations 1\n";
const LENGTH_BYTES = 4;
const KEY_BYTES = 32;
const REFERENCE_TAG_BYTES = 16;
/** The conditions are padded to a multiple of this size, which conceals their length. */
const GRAIN_BYTES = 1024;
const SLOTS_MAX = 16;
/** A custodian accepts the conditions only after it has committed the consent, and it may be a block behind. */
const DELIVERY_ATTEMPTS = 20;
const DELIVERY_PAUSE_MS = 500;
/** Every purpose except the patient's own requests. */
const WITHHELD_PURPOSES = ["HMARKT", "HOPERAT", "HPAYMT", "HRESCH", "PUBHLTH", "TREAT"];

interface Epoch {
  custodians: string[];
  commitments: string[];
}

/**
 * Withholds a record and its later versions from other institutions, like `withhold` in the SDK, and returns the denial's ID.
 * `names` are the URLs and references (`Type/id`) of the record and its files.
 */
export async function withhold(session: Session, recordId: string, names: string[]): Promise<string> {
  const { author, compartment, epoch } = await session.state("record", recordId);
  const instances = names.map((name) => toHex(tagged("consilium/reference/1", new TextEncoder().encode(name)).subarray(0, REFERENCE_TAG_BYTES)));
  const provision = { effect: "deny", actors: null, purposes: WITHHELD_PURPOSES, compartments: null, not_after: FOREVER };
  return grantConditional(session, await session.state("epoch", compartment, epoch), provision, { instances, institutions: [author] });
}

/** Grants a consent with one provision and its condition. If too few custodians receive the condition, it revokes the consent and throws. */
export async function grantConditional(session: Session, epoch: Epoch, provision: object, condition: object): Promise<string> {
  const holders = [...epoch.custodians, session.identity].slice(0, SLOTS_MAX);
  const keys: string[] = await Promise.all(holders.map(async (id) => (await session.state("identity", id)).encryption_key));
  const consent = newId();
  const sealed = sealCondition(session.chainId, consent, condition, keys);
  await session.act("consent.grant", { consent, patient: session.identity, provisions: [{ depth: 0, not_before: 0, conditional: true, ...provision }],
    obligations: toHex(tagged("consilium/envelope/1", sealed)), transferable: false });
  const nodes = [...(await nodesOf(session, epoch.custodians)).values()];
  const deliveries = await Promise.allSettled(nodes.map(async (node) => {
    for (let attempt = 1; ; attempt++) {
      try {
        return await node.call("custodian.conditions", { consent, sealed: toBase64(sealed) });
      } catch (error) {
        if (!(error instanceof Refused) || error.code !== "consent.unknown" || attempt === DELIVERY_ATTEMPTS) throw error;
        await pause(DELIVERY_PAUSE_MS);
      }
    }
  }));
  const failures = deliveries.filter((delivery) => delivery.status === "rejected");
  if (nodes.length - failures.length >= epoch.commitments.length) return consent;
  await revoke(session, consent);
  throw failures[0]?.reason ?? new Refused("rpc.unreachable");
}

/** Encrypts a condition for these X25519 keys, like `seal_conditions` in client/crypto/obligations.py. */
function sealCondition(chainId: string, consent: string, condition: object, recipients: string[]): Uint8Array {
  const document = encode("Conditions", { version: 1, chain_id: chainId, consent, conditions: [{ provision: 0, ...condition }] });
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
