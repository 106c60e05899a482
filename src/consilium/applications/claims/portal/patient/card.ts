// A member card and the keys that derive from it. It must agree with model/cards.py, which explains the scheme.

import { readCode, SECRET_BYTES, writeCode } from "consilium-web/client/codes.js";
import { multiply } from "consilium-web/client/group.js";
import { hashToScalar, tagged } from "consilium-web/client/hash.js";
import { Refused } from "consilium-web/client/refused.js";
import { sodium } from "consilium-web/client/sodium.js";
import { bigEndian, fromHex, toHex } from "consilium-web/msgpack.js";

const COVERAGE_CODE = 3;
/** This bit of the first byte is set in the private code, and clear in the code for providers. */
const PRIVATE_BIT = 0x80;

/** The keys that fetch and decrypt one object's documents. */
export interface DocumentKeys {
  reader: { identity: null; signingKey: string; sign: (digest: Uint8Array) => Uint8Array };
  textKey: Uint8Array;
}

const digest = (name: string, ...parts: Uint8Array[]): Uint8Array => tagged(`consilium/claims/${name}/1`, ...parts);
const shortDigest = (name: string, ...parts: Uint8Array[]): Uint8Array => digest(name, ...parts).slice(0, SECRET_BYTES);

function documentKeys(seed: Uint8Array, textKey: Uint8Array): DocumentKeys {
  const pair = sodium.crypto_sign_seed_keypair(seed);
  return { reader: { identity: null, signingKey: toHex(pair.publicKey), sign: (hash) => sodium.crypto_sign_detached(hash, pair.privateKey) }, textKey };
}

/** Locates and decrypts the versions of a document that a payer has published. */
export class Locator {
  readonly secret: Uint8Array;

  constructor(secret: Uint8Array) {
    this.secret = secret;
  }

  place(version: number): string {
    return toHex(shortDigest("coverage-place", this.secret, bigEndian(version, 8)));
  }

  keys(version: number): DocumentKeys {
    return documentKeys(digest("reading", this.secret, bigEndian(version, 8)), digest("coverage-text", this.secret));
  }
}

/** Locates and decrypts the claims that one provider has submitted on a card. */
export interface ProviderView {
  claimId(index: number): string;
  keys(claimId: string): DocumentKeys;
}

export class Card {
  readonly #secret: Uint8Array;
  readonly coverage: Locator;
  /** Locates the list of the lost cards that this card replaces. */
  readonly history: Locator;

  constructor(secret: Uint8Array) {
    this.#secret = secret;
    const look = shortDigest("look", secret);
    look[0] &= ~PRIVATE_BIT;
    this.coverage = new Locator(look);
    this.history = new Locator(shortDigest("card-history", secret));
  }

  get privateCode(): string {
    return writeCode(COVERAGE_CODE, this.#secret);
  }

  get providerCode(): string {
    return writeCode(COVERAGE_CODE, this.coverage.secret);
  }

  /** The name by which a provider lists the card. It decrypts nothing. */
  get reference(): string {
    const reference = shortDigest("coverage-reference", this.coverage.secret);
    reference[0] |= PRIVATE_BIT;
    return toHex(reference);
  }

  at(providerPoint: string): ProviderView {
    const point = fromHex(providerPoint);
    const shared = shortDigest("provider", this.coverage.secret, multiply(hashToScalar("consilium/claims/card-scalar/1", this.#secret), point));
    return {
      claimId: (index) => toHex(shortDigest("id", point, shortDigest("claim", shared, bigEndian(index, 8)))),
      keys: (claimId) => documentKeys(digest("reading", shared, fromHex(claimId)), digest("claim-text", shared, fromHex(claimId))),
    };
  }
}

/** Parses a card's private code. */
export function readCard(text: string): Card {
  const { kind, secret } = readCode(text, "claims.bad_code");
  if (kind !== COVERAGE_CODE) throw new Refused("claims.bad_code", "the code is for something else, such as a prescription");
  if (!(secret[0] & PRIVATE_BIT)) throw new Refused("portal.provider_code");
  return new Card(secret);
}
