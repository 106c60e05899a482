// Encrypts a record into an envelope, as client/crypto/records.py does. docs/concepts/encryption.md describes the format.

import { bigEndian, fromHex, join, toHex } from "../msgpack.js";
import { encrypt, sealTo, SINGLE_USE } from "./boxes.js";
import { decode, encode } from "./codec.js";
import { multiply, multiplyAdd, multiplyBase, randomScalar } from "./group.js";
import { hashToScalar, tagged } from "./hash.js";
import { contextDigest, envelopeDigest, streamBinding } from "./sealing.js";
import { sodium } from "./sodium.js";
import { paddedSize } from "./stream.js";
import type { Wallet } from "./wallet.js";

const VERSION = 1;
const CHUNK_BYTES = 64 * 1024;
const LENGTH_BYTES = 8;
const HEADER_GRAIN_BYTES = 256;
const HINT_BYTES = 8;
const RECIPIENTS = { compartment: 1, author: 2 };

export interface HeaderFields {
  resource_type: string;
  resource_id: string;
  media_type: string;
  full_url: string;
  period_start_ms: number | null;
  period_end_ms: number | null;
  labels: string[];
}

/** The ids to which an envelope is bound, the compartment's public point, and its custodians' encryption keys. */
export interface Target {
  context: { chain_id: string; record: string; compartment: string; epoch: number; author: string };
  point: string;
  custodianKeys: string[];
}

const partDigest = (type: string, value: object): Uint8Array => tagged("consilium/anchor-part/1", encode(type, value));
const commitment = (key: Uint8Array, context: Uint8Array): Uint8Array => tagged("consilium/key-commitment/1", key, context);

/** Returns the envelope, with the two digests that the ledger stores. */
export function sealRecord(wallet: Wallet, target: Target, fields: HeaderFields, payload: Uint8Array): { bytes: Uint8Array; anchor: string; envelope: string } {
  const context = contextDigest(target.context);
  const key: Uint8Array = sodium.randombytes_buf(32);
  const header = sealHeader(signHeader(wallet, fields, payload.length, context), key, context, target.custodianKeys);
  const headerDigest = partDigest("SealedHeader", header);
  const wrap = wrapKey(key, "compartment", fromHex(target.point), context, headerDigest);
  const authorWrap = wrapKey(key, "author", fromHex(wallet.authorPoint), context, headerDigest);
  const keyCommitment = commitment(key, context);
  const head = encode("EnvelopeHead", { version: VERSION, header, wrap, author_wrap: authorWrap, key_commitment: toHex(keyCommitment) });
  const stream = sealPayload(payload, key, streamBinding(head, context));
  const anchor = tagged("consilium/anchor/1", context, bigEndian(VERSION, 8), headerDigest, partDigest("Wrap", wrap), partDigest("Wrap", authorWrap),
    keyCommitment, tagged("consilium/anchor-ciphertext/1", stream));
  const bytes = join(bigEndian(head.length, 4), head, stream);
  return { bytes, anchor: toHex(anchor), envelope: envelopeDigest(bytes) };
}

function signHeader(wallet: Wallet, given: HeaderFields, payloadBytes: number, context: Uint8Array): Uint8Array {
  const encoded = encode("HeaderFields", given);
  const digest = tagged("consilium/record-header/1", context, fromHex(wallet.signingKey), bigEndian(payloadBytes, 8), encoded);
  const fields = decode("HeaderFields", encoded);
  return encode("SignedHeader", { fields, payload_bytes: payloadBytes, key: wallet.signingKey, signature: toHex(wallet.sign(digest)) });
}

function sealHeader(signed: Uint8Array, dataKey: Uint8Array, context: Uint8Array, custodianKeys: string[]): object {
  const plain = new Uint8Array(Math.ceil((2 + signed.length) / HEADER_GRAIN_BYTES) * HEADER_GRAIN_BYTES);
  plain.set(join(bigEndian(signed.length, 2), signed));
  const key = tagged("consilium/header-key/1", dataKey, context);
  const slots = custodianKeys.map((one) =>
    ({ hint: tagged("consilium/header-hint/1", context, fromHex(one)).subarray(0, HINT_BYTES), sealed_key: sealTo(fromHex(one), key) }));
  return { slots, key_commitment: toHex(commitment(key, context)), body: encrypt(key, SINGLE_USE, plain, context) };
}

/** Wraps the data key to a point with ECIES, and proves knowledge of the ephemeral secret (client/crypto/wrapping.py). */
function wrapKey(key: Uint8Array, recipient: keyof typeof RECIPIENTS, point: Uint8Array, context: Uint8Array, headerDigest: Uint8Array): object {
  const secret = randomScalar();
  const ephemeral = multiplyBase(secret);
  const sealed = encrypt(tagged(`consilium/wrap-${recipient}/1`, multiply(secret, point), ephemeral, point, context), SINGLE_USE, key, context);
  const statement = tagged("consilium/wrap-statement/1", context, [RECIPIENTS[recipient]], point, sealed, commitment(key, context), headerDigest);
  const nonce = randomScalar();
  const challenge = hashToScalar("consilium/proof-knowledge/1", statement, ephemeral, multiplyBase(nonce));
  return { point: toHex(ephemeral), sealed_key: sealed, proof: toHex(join(challenge, multiplyAdd(challenge, secret, nonce))) };
}

function sealPayload(payload: Uint8Array, key: Uint8Array, associated: Uint8Array): Uint8Array {
  const plain = new Uint8Array(paddedSize(payload.length));
  plain.set(bigEndian(payload.length, LENGTH_BYTES));
  plain.set(payload, LENGTH_BYTES);
  const { state, header } = sodium.crypto_secretstream_xchacha20poly1305_init_push(key);
  const pieces: Uint8Array[] = [header];
  for (let start = 0; start < plain.length; start += CHUNK_BYTES) {
    const isLast = start + CHUNK_BYTES >= plain.length;
    const tag = isLast ? sodium.crypto_secretstream_xchacha20poly1305_TAG_FINAL : sodium.crypto_secretstream_xchacha20poly1305_TAG_MESSAGE;
    pieces.push(sodium.crypto_secretstream_xchacha20poly1305_push(state, plain.subarray(start, start + CHUNK_BYTES), associated, tag));
  }
  return join(...pieces);
}
