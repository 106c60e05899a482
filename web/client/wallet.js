// The keys of one person, which stay here: everything that they sign and open with follows from 32 random bytes.
//
//   const wallet = await Wallet.create("Ada", "patient");
//   const file = await wallet.sealed("a sentence of several words");     // the file that the Python client opens
//   const again = await Wallet.opened(file, "a sentence of several words");
//   const restored = await Wallet.fromWords(await wallet.words());
//
// A wallet never changes: what adds to one returns another, to be saved. Beside the root it keeps the secrets of
// compartments that it made. Those are random, so that they can be forgotten, and need a new backup.

import { fromHex, packed, toHex } from "../msgpack.js";
import { openSealed } from "./boxes.js";
import { encode } from "./codec.js";
import { hashToScalar, tagged } from "./hash.js";
import { require } from "./refused.js";
import { loadSodium, sodium } from "./sodium.js";
import { openFile, sealFile } from "./wallet-file.js";
import { rootOf, wordsOf } from "./words.js";

const COMPARTMENTS_MAX = 4096;

/** The id of the identity that is founded with a signing key; it outlives the key. @param {string} key */
export const identityOf = (key) => toHex(tagged("consilium/identity/1", fromHex(key)).subarray(0, 16));

export class Wallet {
  #contents;
  #root;
  #secret;

  /** Use `create`, `opened` or `fromWords`. @param {Record<string, any>} contents */
  constructor(contents) {
    encode("Wallet3", contents); // checks every bound
    this.#contents = contents;
    this.#root = fromHex(contents.root);
    const signing = sodium.crypto_sign_seed_keypair(tagged("consilium/wallet-signing/1", this.#root));
    this.#secret = signing.privateKey;
    /** Verifies what this wallet signs. */
    this.signingKey = toHex(signing.publicKey);
    /** Others seal to it (X25519). */
    this.encryptionKey = toHex(sodium.crypto_scalarmult_base(this.#encryptionSecret()));
    /** Whom the wallet speaks for. */
    this.identity = contents.speaks_for ?? identityOf(this.signingKey);
    this.label = contents.label;
    this.role = contents.role;
  }

  /** A wallet that nobody had before. The label is for its owner. @param {string} label @param {string} [role] */
  static async create(label, role = "") {
    await loadSodium();
    return Wallet.#of(sodium.randombytes_buf(32), label, role);
  }

  /** The wallet of 24 words. @param {string} words @param {string} [label] @param {string} [role] */
  static async fromWords(words, label = "", role = "") {
    await loadSodium();
    return Wallet.#of(await rootOf(words), label, role);
  }

  /** The wallet in the bytes of a file. It takes half a second. @param {Uint8Array} file @param {string} passphrase */
  static async opened(file, passphrase) {
    await loadSodium();
    return new Wallet(openFile(file, passphrase));
  }

  static #of(root, label, role) {
    return new Wallet({ label, role, root: toHex(root), compartments: [], speaks_for: null, blindings: [] });
  }

  /**
   * The bytes of the wallet's file, under a passphrase of at least eight characters.
   * @param {string} passphrase @param {{passes: number, memoryBytes: number}} [cost] what one guess costs
   */
  async sealed(passphrase, cost) {
    return sealFile(this.#contents, passphrase, cost);
  }

  /** The 24 words: as secret as the wallet itself. @returns {Promise<string>} */
  words() {
    return wordsOf(this.#root);
  }

  /** This wallet, for an identity that was founded with another key. @param {string} identity */
  speakingFor(identity) {
    const other = identity === identityOf(this.signingKey) ? null : identity;
    return new Wallet({ ...this.#contents, speaks_for: other });
  }

  /** Derives the wallet for another account of the same person. Nobody else can tell that the two keys belong together. @param {string} account */
  forLinkedAccount(account) {
    return Wallet.#of(tagged("consilium/wallet-linked-account/1", this.#root, fromHex(account)), this.label, this.role).speakingFor(account);
  }

  /** The secrets of compartments that it keeps: `compartment`, `epoch`, `secret`. */
  get compartments() {
    return [...this.#contents.compartments];
  }

  /** This wallet with further secrets of compartments. @param {{compartment: string, epoch: number, secret: any}[]} added */
  keeping(...added) {
    const place = (one) => `${one.compartment}/${one.epoch}`;
    const kept = new Map([...this.#contents.compartments, ...added].map((one) => [place(one), one]));
    require(kept.size <= COMPARTMENTS_MAX, "wallet.full", `a wallet keeps at most ${COMPARTMENTS_MAX} secrets`);
    return new Wallet({ ...this.#contents, compartments: [...kept.values()] });
  }

  /** What hides the class of a compartment on the chain. @param {string} compartment */
  classBlinding(compartment) {
    const kept = this.#contents.blindings.find((one) => one.compartment === compartment);
    return kept?.blinding ?? toHex(tagged("consilium/wallet-class-blinding/1", this.#root, fromHex(compartment)));
  }

  /** Derives an id that only this wallet can compute, as `own_id` does. @param {string} purpose @param {...Uint8Array} parts @returns {Uint8Array} */
  ownId(purpose, ...parts) {
    return tagged("consilium/wallet-own-id/1", packed([this.#root, purpose, parts])).subarray(0, 16);
  }

  /** Returns a secret that encrypts data on this device, such as drafts. @returns {Uint8Array} */
  get localSecret() {
    return tagged("consilium/wallet-local/1", this.#root);
  }

  /** Sign a digest of 32 bytes, which has a tag of its purpose. @param {Uint8Array} digest @returns {Uint8Array} */
  sign(digest) {
    return sodium.crypto_sign_detached(digest, this.#secret);
  }

  /** What was sealed to this wallet's encryption key. @param {Uint8Array} sealed @returns {Uint8Array} */
  unseal(sealed) {
    const secret = this.#encryptionSecret();
    return openSealed({ publicKey: fromHex(this.encryptionKey), privateKey: secret }, sealed);
  }

  /** The public point to which an author seals its own copy of a record's key. */
  get authorPoint() {
    return toHex(sodium.crypto_scalarmult_ed25519_base_noclamp(hashToScalar("consilium/wallet-point/1", this.#root)));
  }

  #encryptionSecret() {
    return tagged("consilium/wallet-encryption/1", this.#root);
  }

  /** A wallet that is logged shows nothing. */
  toJSON() {
    return { identity: this.identity, label: this.label };
  }
}
