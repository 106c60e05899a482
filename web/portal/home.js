// Where wallets live in this browser. What is kept is sealed; the open wallet is in memory alone, and gone with the tab.
//
// A kept wallet is the usual file of a wallet, under a random secret. That secret lies beside it once for each way to
// unlock: sealed by a passphrase (Argon2id, in a worker), or by a passkey of the device. So a wallet that changes is saved
// without asking for the passphrase again, and a passkey can be added and taken away.

import { decrypt, encrypt } from "../client/boxes.js";
import { tagged } from "../client/hash.js";
import { Refused, require } from "../client/refused.js";
import { loadSodium, sodium } from "../client/sodium.js";
import { Wallet } from "../client/wallet.js";
import { toHex } from "../msgpack.js";
import { uncommon } from "./common-passphrases.ts";
import { forgetSummaries } from "./offline/storage.ts";
import * as passkeys from "./passkeys.js";
import * as store from "./store.js";
import { task } from "./parts/work.js";

/** What a guess of the random secret costs does not matter: there are 2²⁵⁶. */
export const CHEAP = { passes: 1, memoryBytes: 8 * 1024 };
const STANDARD = { passes: 3, memoryBytes: 64 * 1024 * 1024 };
export const PASSPHRASE_CHARS_MIN = 8;
/** A film that somebody chose by mistake is not read. */
const FILE_BYTES_MAX = 16 * 1024 * 1024;
const NOTHING = new Uint8Array(0);

/**
 * @typedef {{kind: "passphrase" | "passkey", salt: Uint8Array, nonce: Uint8Array, sealed: Uint8Array, credential?: Uint8Array,
 *   cost?: typeof STANDARD}} Lock
 * @typedef {{identity: string, label: string, chainId: string, network: string, genesis: string, file: Uint8Array,
 *   locks: Lock[], signed?: Signed[], owes?: boolean, awaits?: "claim" | "recovery", backup?: string,
 *   things?: Record<string, {nonce: Uint8Array, sealed: Uint8Array}>}} Kept
 * @typedef {Pick<Home, "person" | "things" | "keepThings">} PersonStorage
 * @typedef {{id: string, bytes: Uint8Array, timeMs: number}} Signed
 */

/** The wallets of this browser, by label. @returns {Promise<Kept[]>} */
export const wallets = async () => (await store.all()).sort((one, other) => one.label.localeCompare(other.label));

/** An open wallet, and how it is saved. */
export class Home {
  #secret;
  /** Whether the browser keeps it. */
  isKept = true;
  /** Whether this login backs up the categories. One with a file or with words does not, because those restore them. */
  mayBackUp = false;
  /** The home from which the patient has opened this linked account. @type {Home | null} */
  main = null;

  /** @param {Kept} kept @param {Wallet} wallet @param {Uint8Array} secret */
  constructor(kept, wallet, secret) {
    this.kept = kept;
    this.wallet = wallet;
    this.#secret = secret;
  }

  /**
   * Keep a wallet that was just made, or opened from a file or words.
   * @param {Wallet} wallet @param {import("./account/protection.ts").Protection} protection a passphrase or a new passkey
   * @param {{chainId: string, network: string, genesis: string}} network
   */
  static async made(wallet, protection, { chainId, network, genesis }) {
    await loadSodium();
    const secret = sodium.randombytes_buf(32);
    const lock = typeof protection === "string" ? await passphraseLock(secret, protection) : { ...protection.lock, ...sealed(secret, protection.key) };
    const { identity, label } = wallet;
    const kept = { identity, label, chainId, network, genesis, file: NOTHING, locks: [lock] };
    const home = new Home(kept, wallet, secret);
    await store.put(kept); // in place of one that was there: the wallet was brought again, with its own secrets
    await home.save(wallet);
    return home;
  }

  /** For as long as the page is open. @param {Wallet} wallet @param {{chainId: string, network: string, genesis: string}} network */
  static async ofGuest(wallet, network) {
    const kept = { identity: wallet.identity, label: wallet.label, ...network, file: NOTHING, locks: [] };
    const home = new Home(kept, wallet, sodium.randombytes_buf(32));
    home.isKept = false;
    await home.save(wallet);
    return home;
  }

  /** @param {Kept} kept @param {string} passphrase */
  static async unlocked(kept, passphrase) {
    const lock = kept.locks.find((one) => one.kind === "passphrase");
    require(lock, "wallet.damaged", "it has no passphrase");
    await loadSodium();
    return Home.#opened(kept, lock, await task("unlock", { do: "stretch", passphrase, salt: lock.salt, cost: lock.cost }));
  }

  /** @param {Kept} kept */
  static async unlockedByPasskey(kept) {
    const locks = kept.locks.filter((one) => one.kind === "passkey");
    const { lock, key } = await passkeys.ask(locks);
    await loadSodium();
    return Home.#opened(kept, lock, key);
  }

  static async #opened(kept, lock, key) {
    let secret;
    try {
      secret = decrypt(key, lock.nonce, lock.sealed, NOTHING);
    } catch (error) {
      throw error.code === "sealing.damaged" ? new Refused("wallet.wrong_passphrase") : error;
    }
    return Object.assign(new Home(kept, await Wallet.opened(kept.file, toHex(secret)), secret), { mayBackUp: true });
  }

  /**
   * Save the wallet as it is now, such as with further secrets of compartments. Those that another tab saved stay.
   * @param {Wallet} wallet
   */
  save(wallet) {
    return this.#change(async ({ file }) => {
      const before = file.length ? (await Wallet.opened(file, toHex(this.#secret))).compartments : [];
      this.wallet = wallet.keeping(...before, ...wallet.compartments);
      return { file: await this.wallet.sealed(toHex(this.#secret), CHEAP) };
    });
  }

  /** Note whether hospitals still have to get their shares of this patient's keys. @param {boolean} owes */
  owing(owes) {
    return this.#change(() => ({ owes }));
  }

  /** Store what the wallet waits for, or which custodians have its backup. @param {Pick<Kept, "awaits" | "owes" | "backup">} facts */
  note(facts) {
    return this.#change(() => facts);
  }

  /** What was signed, and may be decided or not (decisions.js). */
  get signed() {
    return this.kept.signed ?? [];
  }

  /** @param {Signed} one */
  keepSigned(one) {
    return this.#change(({ signed = [] }) => ({ signed: [...signed, one] }));
  }

  /** @param {string} id */
  dropSigned(id) {
    return this.#change(({ signed = [] }) => ({ signed: signed.filter((one) => one.id !== id) }));
  }

  /** What an application keeps here beside the wallet, such as slips; null where there is nothing. @param {string} application @returns {any} */
  things(application) {
    return this.#things(this.kept, application);
  }

  /** Keep what `change` makes of it, sealed as the wallet is. @param {string} application @param {(before: any) => any} change */
  keepThings(application, change) {
    return this.#change((now) => {
      const plain = new TextEncoder().encode(JSON.stringify(change(this.#things(now, application))));
      return { things: { ...now.things, [application]: sealed(plain, this.#thingsKey) } };
    });
  }

  /** The person whom `things` is about. */
  get person() {
    return this.kept.identity;
  }

  /** Returns the applications' storage for one person, so that a child's cards never mix with a parent's. @param {string} patient @returns {PersonStorage} */
  thingsOf(patient) {
    if (patient === this.kept.identity) return this;
    return {
      person: patient,
      things: (application) => this.things(`${application}/${patient}`),
      keepThings: (application, change) => this.keepThings(`${application}/${patient}`, change),
    };
  }

  /** @param {Kept} kept @param {string} application */
  #things(kept, application) {
    const one = kept.things?.[application];
    return one ? JSON.parse(new TextDecoder().decode(decrypt(this.#thingsKey, one.nonce, one.sealed, NOTHING))) : null;
  }

  get #thingsKey() {
    return tagged("consilium/portal-things/1", this.#secret);
  }

  /** Let this device's passkey unlock it too. */
  async addPasskey() {
    const { lock, key } = await passkeys.make(this.kept);
    await this.#change(({ locks }) => ({ locks: [...locks, { ...lock, ...sealed(this.#secret, key) }] }));
  }

  get hasPasskey() {
    return this.kept.locks.some((one) => one.kind === "passkey");
  }

  get hasPassphrase() {
    return this.kept.locks.some((one) => one.kind === "passphrase");
  }

  /** @param {string} passphrase */
  async changePassphrase(passphrase) {
    const lock = await passphraseLock(this.#secret, uncommon(passphrase));
    await this.#change(({ locks }) => ({ locks: [lock, ...locks.filter((one) => one.kind !== "passphrase")] }));
  }

  /** The wallet's file for another device or a backup, which all programs of Consilium open. @param {string} passphrase */
  exported(passphrase) {
    return task("unlock", { do: "reseal", file: this.kept.file, from: toHex(this.#secret), to: passphrase });
  }

  /** What a worker needs to open the wallet for itself (`sessionOf` in parts/work.js). */
  get forWorker() {
    return { file: this.kept.file, secret: toHex(this.#secret), genesis: this.kept.genesis };
  }

  // One tab after the other: each begins with what the last one left.
  /** @param {(kept: Kept) => Partial<Kept> | Promise<Partial<Kept>>} change */
  #change(change) {
    return navigator.locks.request(`wallet ${this.kept.identity}`, async () => {
      const now = (this.isKept && (await store.get(this.kept.identity))) || this.kept;
      const kept = { ...now, ...(await change(now)) };
      if (this.isKept) await store.put(kept);
      this.kept = kept;
    });
  }
}

/** The wallet in a file from elsewhere. @param {File} file @param {string} passphrase @returns {Promise<Wallet>} */
export async function fromFile(file, passphrase) {
  require(file.size <= FILE_BYTES_MAX, "wallet.damaged", "it is too large for a wallet");
  await loadSodium();
  const secret = toHex(sodium.randombytes_buf(32));
  return Wallet.opened(await task("unlock", { do: "reseal", file: new Uint8Array(await file.arrayBuffer()), from: passphrase, to: secret, cost: CHEAP }), secret);
}

/** Forget a wallet on this device. Without its file or words it is lost. @param {string} identity */
export const forget = (identity) => store.remove(identity).then(() => forgetSummaries(identity));

async function passphraseLock(secret, passphrase) {
  const isLong = [...passphrase.normalize("NFC")].length >= PASSPHRASE_CHARS_MIN;
  require(isLong, "wallet.weak_passphrase", `${PASSPHRASE_CHARS_MIN} characters at least`);
  const salt = sodium.randombytes_buf(16);
  const key = await task("unlock", { do: "stretch", passphrase, salt, cost: STANDARD });
  return { kind: /** @type {const} */ ("passphrase"), salt, cost: STANDARD, ...sealed(secret, key) };
}

function sealed(plain, key) {
  const nonce = sodium.randombytes_buf(24);
  return { nonce, sealed: encrypt(key, nonce, plain, NOTHING) };
}
