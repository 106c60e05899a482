// A wallet that talks to the network, and believes no node: what was decided and what holds is proved by receipts, which
// are verified here against the network's genesis file.
//
//   const session = await Session.open({ nodes: "https://node.example:7200", genesis: genesisText, wallet });
//   const done = await session.act("consent.revoke", { consent });
//   const consent = await session.state("consent", id);

import { fromHex, packed, toHex } from "../msgpack.js";
import { readGenesis, verifyReceipt } from "../receipt.js";
import { fromBase64, toBase64 } from "./base64.js";
import { operation, resultOf, stateKey, stateValue } from "./codec.js";
import { tagged } from "./hash.js";
import { NO_QUORUM, Refused, require } from "./refused.js";
import { isRestriction } from "./restrictions.ts";
import { Rpc, pause } from "./rpc.js";
import { sodium } from "./sodium.js";
import { signTransaction } from "./transaction.js";
import { Wallet } from "./wallet.js";

const VALIDITY_MS = 5 * 60 * 1000;
const COMMIT_MS = 60_000;
const WAIT_MS = 20_000;
const WAIT_SPARE_MS = 5_000;
const QUORUM_CHECK_MS = 1_000;
const STORAGE_CHECKS_MAX = 5;
const BEHIND_MS = 10_000;
const BEHIND_PAUSE_MS = 150;
/** An idle network makes a block twice a minute. What is much older was kept from this device, or its clock is wrong. */
const AGE_MS_MAX = 10 * 60 * 1000;
const NOT_YET = new Set(["transaction.unknown", "receipt.not_certified", "rpc.behind", "rpc.busy"]);

/**
 * What a session does while its node has no quorum. With "wait", every call keeps its usual timeout. With "refuse", a call that needs
 * the network fails immediately with `rpc.no_quorum`. "read-last-state" does the same, but also accepts the node's last state
 * whatever its age, as long as the node itself reports an outage.
 * @typedef {"wait" | "refuse" | "read-last-state"} OutagePolicy
 */

/** A fresh random id. */
export const newId = () => toHex(sodium.randombytes_buf(16));

async function genesisOf(text) {
  try {
    return await readGenesis(text);
  } catch (error) {
    throw new Refused("genesis.malformed", error.message);
  }
}

export class Session {
  #genesis;
  #height = 0;
  #sealed = new Set();
  /** @type {Promise<unknown>} */
  #lastVerification = Promise.resolve();

  /** Resolves once the ledger knows the wallet's key. A staff member's login replaces it. @type {() => Promise<void>} */
  keyIsRegistered = async () => {};

  /** Use `open`. */
  constructor(rpc, wallet, genesis, ageMsMax, inOutage = "wait") {
    this.rpc = rpc;
    this.wallet = wallet;
    this.chainId = toHex(genesis.chainId);
    this.network = genesis.network;
    /** The institutions that founded the network, with their operations. */
    this.founding = genesis.operations;
    this.#genesis = genesis;
    this.ageMsMax = ageMsMax;
    this.inOutage = inOutage;
    if (wallet) rpc.token = () => this.#portalToken();
  }

  // Prove control of the wallet's key to a portal listener (node/portal/access.py).
  async #portalToken() {
    await this.keyIsRegistered();
    const [key, timeMs] = [this.wallet.signingKey, Date.now()];
    const digest = tagged("consilium/portal-token/1", packed([fromHex(this.chainId), fromHex(key), BigInt(timeMs)]));
    return `${key}.${timeMs}.${toHex(this.wallet.sign(digest))}`;
  }

  /**
   * `genesis` is the text of the network's genesis file, which comes with the application and not from the node. What the
   * ledger held more than `ageMsMax` ago, by this device's clock, is refused. Without a wallet it reads what everybody may.
   * @param {{nodes: string | string[], genesis: string, wallet?: Wallet | null, ageMsMax?: number, inOutage?: OutagePolicy}} what
   */
  static async open({ nodes, genesis, wallet = null, ageMsMax = AGE_MS_MAX, inOutage = "wait" }) {
    const rpc = new Rpc(nodes);
    const session = new Session(rpc, wallet, await genesisOf(genesis), ageMsMax, inOutage);
    const { chain_id } = await rpc.call("node.genesis");
    require(chain_id === session.chainId, "genesis.wrong_network", `the node is of another network than ${session.network}`);
    return session;
  }

  /**
   * A session from 24 words alone: the ledger says whom their key speaks for. Save `session.wallet` afterwards.
   * @param {{nodes: string | string[], genesis: string, words: string, label?: string}} what
   */
  static async restore({ nodes, genesis, words, label = "" }) {
    const session = await Session.open({ nodes, genesis, wallet: await Wallet.fromWords(words, label, "patient") });
    const entry = await session.state("key", session.wallet.signingKey);
    require(!entry?.revoked_ms, "identity.key_not_authorised", "the key of these words was revoked: they are an older wallet's");
    if (entry) session.wallet = session.wallet.speakingFor(entry.identity);
    return session;
  }

  /** A session of another wallet on the same network. @param {Wallet} wallet */
  as(wallet) {
    return new Session(this.rpc.anonymous(), wallet, this.#genesis, this.ageMsMax, this.inOutage);
  }

  /** Whom this session speaks for; empty without a wallet. */
  get identity() {
    return this.wallet?.identity ?? "";
  }

  /** Throws `rpc.no_quorum` if the node is cut off, unless this session waits for the network. */
  async requireQuorum() {
    if (await this.#isCutOff()) throw new Refused(NO_QUORUM);
  }

  async #isCutOff() {
    return this.inOutage !== "wait" && Boolean((await this.rpc.call("node.status")).outage_since_ms);
  }

  /** Submit one operation by itself, as `submit` does. @param {string} name @param {Record<string, any>} body */
  act(name, body) {
    return this.submit([[name, body]]);
  }

  /**
   * Sign operations as one transaction, and wait until it is decided and proved. `keep` is awaited with what was signed
   * before it leaves: whoever was interrupted finds out with `send` what became of it.
   * @param {[string, Record<string, any>][]} operations
   * @param {{keep?: (signed: {id: string, bytes: Uint8Array}) => any}} [options]
   */
  async submit(operations, { keep } = {}) {
    // A node that is cut off still gets a restriction. An old state is harmless here, because it only shortens the validity.
    const isUrgent = this.inOutage !== "wait" && operations.every(isRestriction);
    // The network's time as it is proved: by a time to come that a node made up, it could hand this in years from now.
    const [{ timeMs: tip }] = await Promise.all([
      this.#provedState("identity", [this.identity], isUrgent), isUrgent || this.requireQuorum(), this.keyIsRegistered(),
    ]);
    const signed = signTransaction(this.wallet, {
      chainId: this.chainId,
      nonce: newId(),
      validUntil: Math.min(Math.max(Date.now(), tip) + VALIDITY_MS, tip + 2 * VALIDITY_MS),
      operations: operations.map(([name, body]) => operation(name, body)),
    });
    await keep?.(signed);
    return this.send(signed);
  }

  /**
   * Hand in what was signed, once or again: the ledger counts it once. Refuses with the ledger's code where it was
   * refused. `results` has what each operation answered, as the receipt proves it.
   * @param {{id: string, bytes: Uint8Array}} signed
   */
  async send(signed) {
    await this.#admit(signed.bytes);
    const { operations, ...done } = await this.became(signed.id, await this.#decided(signed));
    return done;
  }

  /**
   * What a decided transaction did, as a receipt proves it, whoever handed it in. Refuses with the ledger's code where it was refused;
   * `detail` is what a node said of that.
   * @param {string} id @param {string} [detail]
   */
  async became(id, detail = "") {
    const proved = await this.#whenCertified(() => this.verdict(id));
    if (proved.code !== "ok") {
      const name = proved.operations[proved.failed]?.name ?? "the transaction";
      throw new Refused(proved.code, `the ledger refused ${name}${detail && `: ${detail}`}`);
    }
    const results = proved.results.map((raw, i) => resultOf(proved.operations[i].name, fromHex(raw)));
    this.#height = Math.max(this.#height, proved.height);
    return { id, height: proved.height, results, operations: proved.operations };
  }

  /** What became of a transaction, proved. @param {string} id */
  async verdict(id) {
    const proved = await this.#proved({ kind: "verdict", transaction: id });
    require(proved.kind === "verdict" && proved.transaction === id, "receipt.invalid", "it proves something else");
    return proved;
  }

  /**
   * What the ledger holds, proved; null where it holds nothing. Names and parts of keys are those of docs/reference/state.md.
   * @param {string} name @param {...(string | number)} parts @returns {Promise<any>}
   */
  async state(name, ...parts) {
    return (await this.stateAt(name, ...parts)).value;
  }

  /** The same with the block that it holds after, and that block's time. Never older than what was proved before. */
  stateAt(name, ...parts) {
    return this.#provedState(name, parts, false);
  }

  async #provedState(name, parts, acceptsAnyAge) {
    const key = stateKey(name, ...parts);
    const least = this.#height;
    return this.#whenCertified(async () => {
      const proved = await this.#proved({ kind: "state", key }).catch((error) => this.#reportedState(key, error));
      require(proved.kind === "state" && proved.key === key, "receipt.invalid", "it proves something else");
      require(proved.height >= least, "rpc.behind", `the node shows height ${proved.height}, not ${least}`);
      if (!acceptsAnyAge) await this.#requireRecent(proved.timeMs);
      this.#height = Math.max(this.#height, proved.height);
      const value = proved.value === null ? null : stateValue(name, fromHex(proved.value));
      return { value, height: proved.height, timeMs: proved.timeMs };
    });
  }

  // A staff member who logs in during an outage has no key on the ledger, so a private node proves nothing to her. She cannot sign
  // anything either, and already relies on her institution for the chart, so she accepts its word.
  async #reportedState(key, error) {
    if (error.code !== NO_QUORUM || this.inOutage !== "read-last-state") throw error;
    if (await this.keyIsRegistered().then(() => true, () => false)) throw error;
    const [status, { value }] = await Promise.all([this.rpc.call("node.status"), this.rpc.gathered("state.get", { key })]);
    if (!status.outage_since_ms) throw error;
    return { kind: "state", key, value: value === null ? null : toHex(fromBase64(value)), height: this.#height, timeMs: status.tip_time_ms };
  }

  async #requireRecent(timeMs) {
    if (Date.now() - timeMs <= this.ageMsMax) return;
    if (await this.#isCutOff()) return require(this.inOutage === "read-last-state", NO_QUORUM);
    throw new Refused("rpc.behind", `the newest that the node shows is of ${new Date(timeMs).toISOString()}: it is behind, or this clock is wrong`);
  }

  /** Returns a receipt's bytes. A new transaction is certified only one block later, so this waits. @param {Record<string, any>} params */
  async receipt(params) {
    return fromBase64((await this.#whenCertified(() => this.rpc.gathered("receipt.get", params))).receipt);
  }

  async #proved(params) {
    const { receipt } = await this.rpc.gathered("receipt.get", params);
    // The receipts of a batch usually share a header. If they are verified in turn, only the first must check its seals.
    const verification = this.#lastVerification.then(() => verifyReceipt(fromBase64(receipt), this.#genesis, null, this.#sealed));
    this.#lastVerification = verification.then(() => {}, () => {});
    try {
      return await verification;
    } catch (error) {
      throw error instanceof Refused ? error : new Refused("receipt.invalid", error.message);
    }
  }

  // A node may be a block behind another that answered before.
  async #whenCertified(ask) {
    for (const end = Date.now() + BEHIND_MS; ; await pause(BEHIND_PAUSE_MS)) {
      try {
        return await ask();
      } catch (error) {
        if (!NOT_YET.has(error.code) || Date.now() > end) throw error;
        if (error.code === "rpc.behind") this.rpc.turn();
      }
    }
  }

  // Returns whether the node is cut off, and has stored the transaction as a pending restriction.
  async #admit(bytes) {
    for (const end = Date.now() + COMMIT_MS; ; ) {
      const [answer] = (await this.rpc.call("transaction.submit", { transactions: [toBase64(bytes)] })).results;
      if (answer.accepted || answer.is_pending || answer.error?.code === "transaction.duplicate") return Boolean(answer.is_pending);
      const { code, detail, retry_after_ms: wait } = answer.error ?? {};
      if (!wait || Date.now() > end) throw new Refused(code ?? "rpc.remote_error", detail);
      await this.requireQuorum();
      await pause(wait);
    }
  }

  // Waits for a submitted transaction's decision, and checks for an outage every second. The node needs a moment to store a restriction.
  async #unlessCutOff(decision, bytes) {
    if (this.inOutage === "wait") return decision;
    const outage = Promise.withResolvers();
    let checksLeft = STORAGE_CHECKS_MAX;
    const check = async () => {
      if (!(await this.#isCutOff())) return;
      const isPending = await this.#admit(bytes).catch(() => false);
      if (isPending || --checksLeft === 0) outage.reject(new Refused(NO_QUORUM, "", { wasSubmitted: true, isPending }));
    };
    const timer = setInterval(() => check().catch(() => {}), QUORUM_CHECK_MS); // The wait itself reports an unreachable node.
    return Promise.race([decision, outage.promise]).finally(() => clearInterval(timer));
  }

  // Returns what the node says of a refusal, for people.
  async #decided({ id, bytes }) {
    for (const end = Date.now() + COMMIT_MS; ; ) {
      try {
        const params = { id, timeout_ms: WAIT_MS, certified: true };
        const decision = this.rpc.call("transaction.wait", params, { timeoutMs: WAIT_MS + WAIT_SPARE_MS });
        return (await this.#unlessCutOff(decision, bytes)).detail ?? "";
      } catch (error) {
        if (error.code !== "rpc.timeout" || Date.now() > end) throw error;
      }
    }
  }
}
