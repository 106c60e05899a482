// Grants and lists consents for single genes, like client/gene_permissions.py.

import { toBase64 } from "consilium-web/client/base64.js";
import { SINGLE_USE, encrypt, sealTo } from "consilium-web/client/boxes.js";
import { encode } from "consilium-web/client/codec.js";
import { type consents, revoke } from "consilium-web/client/consents.js";
import { tagged } from "consilium-web/client/hash.js";
import { nodesOf } from "consilium-web/client/institutions.js";
import { Refused } from "consilium-web/client/refused.js";
import { pause } from "consilium-web/client/rpc.js";
import { type Session, newId } from "consilium-web/client/session.js";
import { sodium } from "consilium-web/client/sodium.js";
import { fromHex, join, toHex } from "consilium-web/msgpack.js";
import { conditionsOf } from "consilium-web/portal/export/conditions.ts";

const LABEL_PREFIX = "gene:";
const MAGIC = "consilium obligations 1\n";
const LENGTH_BYTES = 4;
const KEY_BYTES = 32;
/** The conditions are padded to a multiple of this size, which conceals the length of a gene's name. */
const GRAIN_BYTES = 1024;
const SLOTS_MAX = 16;
/** A custodian accepts the conditions only after it has committed the consent, and it may be a block behind. */
const DELIVERY_ATTEMPTS = 20;
const DELIVERY_PAUSE_MS = 500;

export type Consent = NonNullable<Awaited<ReturnType<typeof consents>>[number]>;

export interface Permission {
  consent: Consent;
  /** Null if the condition is unavailable, or was encrypted for an earlier wallet. */
  genes: string[] | null;
}

export interface Grant {
  gene: string;
  /** The record with the gene's variants. The consent covers its compartments. */
  record: string;
  reader: string;
  purpose: string;
  untilMs: number | bigint;
}

interface Epoch {
  custodians: string[];
  commitments: string[];
}

/** Returns the active consents whose encrypted conditions name genes. */
export async function permissionsOf(session: Session, granted: Consent[]): Promise<Permission[]> {
  const conditional = granted.filter((one) => one.standing === "active" && one.effect === "permit" && one.provisions[0].conditional);
  const found = await Promise.all(conditional.map(async (consent) => {
    const { obligations } = await session.state("consent", consent.consent);
    const conditions = (await conditionsOf(session, consent.consent, obligations, consent.parent).catch((error: unknown) => {
      if (error instanceof Refused && ["vault.unknown", "sealing.wrong_key"].includes(error.code)) return null;
      throw error;
    })) as { labels: string[] | null }[] | null;
    if (!conditions) return { consent, genes: null };
    const labels = conditions.flatMap((one) => one.labels ?? []).filter((label) => label.startsWith(LABEL_PREFIX));
    return { consent, genes: labels.map((label) => label.slice(LABEL_PREFIX.length)) };
  }));
  return found.filter((one) => one.genes?.length !== 0);
}

/** Grants a consent for one gene. If too few custodians receive its condition, it revokes the consent and throws. */
export async function permitGene(session: Session, { gene, record, reader, purpose, untilMs }: Grant): Promise<string> {
  const { compartment, also, epoch: number } = await session.state("record", record);
  const epoch: Epoch = await session.state("epoch", compartment, number);
  const holders = [...epoch.custodians, session.identity].slice(0, SLOTS_MAX);
  const keys: string[] = await Promise.all(holders.map(async (id) => (await session.state("identity", id)).encryption_key));
  const consent = newId();
  const sealed = sealCondition(session.chainId, consent, `${LABEL_PREFIX}${gene}`, keys);
  const provision = { depth: 0, effect: "permit", actors: [reader], purposes: [purpose], compartments: [compartment, ...also].toSorted(),
    not_before: 0, not_after: untilMs, conditional: true };
  await session.act("consent.grant", { consent, patient: session.identity, provisions: [provision],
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
  const failures = deliveries.filter((one) => one.status === "rejected");
  if (nodes.length - failures.length >= epoch.commitments.length) return consent;
  await revoke(session, consent);
  throw failures[0].reason;
}

/** Encrypts a condition on one label for these X25519 keys, like `seal_conditions` in client/crypto/obligations.py. */
function sealCondition(chainId: string, consent: string, label: string, recipients: string[]): Uint8Array {
  const document = encode("Conditions", { version: 1, chain_id: chainId, consent, conditions: [{ provision: 0, labels: [label] }] });
  const plain = new Uint8Array(Math.ceil((LENGTH_BYTES + document.length) / GRAIN_BYTES) * GRAIN_BYTES);
  new DataView(plain.buffer).setUint32(0, document.length);
  plain.set(document, LENGTH_BYTES);
  const key = sodium.randombytes_buf(KEY_BYTES);
  return join(new TextEncoder().encode(MAGIC), encode("SealedConditions", {
    slots: recipients.map((one) => sealTo(fromHex(one), key)),
    key_commitment: toHex(tagged("consilium/obligations-key/1", key)),
    body: encrypt(key, SINGLE_USE, plain, tagged("consilium/obligations/1", fromHex(chainId))),
  }));
}
