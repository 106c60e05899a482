// Somebody at work: who, where, and what speaks for them until they leave. The institution lets a key of this tab speak for
// them on the ledger. It is in memory alone: a shared computer keeps nothing.

import { Fhir } from "../../client/fhir.js";
import { tagged } from "../../client/hash.js";
import { pause } from "../../client/rpc.js";
import { Session } from "../../client/session.js";
import { Wallet } from "../../client/wallet.js";
import { fromHex, packed, toHex } from "../../msgpack.js";
import { genesisText, nodeAddress } from "../parts/node.js";

/** What is being sent may take so long before the login ends without it. */
const SENDING_MS_MAX = 5_000;

export class Shift {
  #tokens;
  /** @type {Set<Promise<unknown>>} */
  #sending = new Set();

  /** Use `begin`. @param {import("./login.js").Tokens} tokens @param {Fhir} fhir @param {Session} session @param {Record<string, any>} about */
  constructor(tokens, fhir, session, about) {
    this.#tokens = tokens;
    /** Signs what they sign, and reads what everybody may read. */
    this.session = session;
    /** What they may read and write at their institution. */
    this.fhir = fhir;
    /** Their id, and what the institution calls them. @type {string} */
    this.practitioner = about.practitioner;
    /** @type {string} */
    this.name = about.name;
    /** @type {string} */
    this.institution = about.institution;
    /** @type {string[]} */
    this.recordNumberSystems = about.record_number_systems ?? [];
    /** @type {number} */
    this.untilMs = about.until_ms;
  }

  /** @param {import("./login.js").Tokens} tokens */
  static async begin(tokens) {
    const fhir = new Fhir(tokens.fhir, () => tokens.now());
    const address = `${tokens.issuer}/shift`;
    const about = await fhir.get(address);
    const wallet = (await Wallet.create("shift", "practitioner")).speakingFor(about.practitioner);
    const session = await Session.open({ nodes: nodeAddress(), genesis: await genesisText(), wallet });
    const { institution, practitioner, until_ms: untilMs } = about;
    const digest = tagged("consilium/session-key/1",
      packed([fromHex(session.chainId), fromHex(institution), fromHex(practitioner), fromHex(wallet.signingKey), BigInt(untilMs)]));
    await fhir.post(address, { key: wallet.signingKey, not_after: untilMs, proof: toHex(wallet.sign(digest)) });
    return new Shift(tokens, fhir, session, about);
  }

  /** Returns the login's access token, and renews it if necessary. @returns {Promise<string>} */
  accessToken() {
    return this.#tokens.now();
  }

  /** Something that has to reach the institution before the login ends. @param {Promise<unknown>} sent */
  finishes(sent) {
    this.#sending.add(sent);
    sent.catch(() => {}).then(() => this.#sending.delete(sent));
  }

  /** Leave: the key and the tokens are worth nothing once all is sent. */
  async end() {
    if (this.#sending.size) await Promise.race([Promise.allSettled(this.#sending), pause(SENDING_MS_MAX)]);
    this.endNow();
  }

  /** The same while the page is being closed. */
  endNow() {
    this.#tokens.end();
  }
}
