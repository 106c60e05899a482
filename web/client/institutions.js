// What institutions' own nodes are asked. A page may know one node alone, which passes the calls for others on. They are
// sealed, so it neither reads nor changes a word of them (client/rpc/encrypted_calls.py).

import { Refused, require } from "./refused.js";
import { askInstitution } from "./relayed-calls.ts";
import { authenticated } from "./rpc.js";

const STATUS_MS = 2_000;

/** An institution's node, by way of the session's. It is called as an `Rpc`, for the methods that docs/reference/rpc.md names. */
export class Institution {
  #session;
  #key = null;

  /** @param {import("./session.js").Session} session @param {string} id */
  constructor(session, id) {
    this.#session = session;
    this.id = id;
  }

  /** @param {string} method @param {Record<string, any>} params @returns {Promise<any>} */
  call(method, params) {
    return authenticated(this.#session.rpc, params, (given) => this.#ask(method, given));
  }

  async #ask(method, params) {
    this.#key ??= this.#session.state("identity", this.id);
    const known = await this.#key;
    require(known, "identity.unknown", this.id);
    try {
      return await askInstitution(this.#session.rpc, this.id, known.encryption_key, method, params);
    } catch (error) {
      // A node of an earlier release passes nothing on.
      throw error.code === "rpc.unknown_method" ? new Refused("institutions.unreached", this.id) : error;
    }
  }
}

/** By RPC: whose each of its nodes is, as they say. @type {WeakMap<object, Map<string, string | null>>} */
const said = new WeakMap();

/** The session's nodes by their institutions. One that is silent is left out. @param {import("./rpc.js").Rpc} rpc */
async function ownNodes(rpc) {
  const known = said.get(rpc) ?? new Map();
  said.set(rpc, known);
  await Promise.allSettled(rpc.each.map(async (node) => {
    const [url] = node.urls;
    if (!known.has(url)) known.set(url, (await node.call("node.status", {}, { timeoutMs: STATUS_MS })).institution);
  }));
  return new Map(rpc.each.map((node) => [known.get(node.urls[0]), node]));
}

/**
 * The nodes of institutions, by their ids: the session's own, or by way of them.
 * @param {import("./session.js").Session} session @param {Iterable<string>} institutions
 * @returns {Promise<Map<string, import("./rpc.js").Rpc | Institution>>}
 */
export async function nodesOf(session, institutions) {
  const own = await ownNodes(session.rpc);
  return new Map([...institutions].map((id) => [id, own.get(id) ?? new Institution(session, id)]));
}

/** Those of them that the session does not talk to itself. @returns {Promise<Institution[]>} */
export async function nodesElsewhere(session, institutions) {
  const found = await nodesOf(session, institutions);
  return [...found.values()].filter((one) => one instanceof Institution);
}

/**
 * Returns the ids of the validators' institutions, and of every other active member. A custodian whose validator was removed has left.
 * @param {import("./session.js").Session} session @param {{institution: string}[]} validators
 * @returns {Promise<Set<string>>}
 */
export async function allMembers(session, validators) {
  const members = new Set(validators.map((validator) => validator.institution));
  const listed = await session.rpc.call("institutions.list").catch((error) => (error.code === "rpc.unknown_method" ? [] : Promise.reject(error)));
  const others = listed.filter((id) => !members.has(id));
  const isMember = await Promise.all(others.map(async (id) => {
    const [identity, departure] = await Promise.all([session.state("identity", id), session.state("departure", id)]);
    return identity?.status === "active" && !(departure?.is_removed && identity.roles.includes("custodian"));
  }));
  return new Set([...members, ...others.filter((_, index) => isMember[index])]);
}
