// A node's JSON-RPC over HTTP, from one node or the first of several that answers (docs/reference/rpc.md).
//
//   const rpc = new Rpc(["https://a.example:7200", "https://b.example:7200"]);
//   const status = await rpc.call("node.status");
//
// Every call but ONCE may come twice without harm. So where a node is silent, the next one is asked as well, and a lost
// connection is tried again until the call's time is up.

import { Refused, require } from "./refused.js";
import { askOverSocket } from "./shared-socket.ts";

const CALL_MS = 30_000;
const SILENCE_MS = 2_000;
const PAUSE_MS = 100;
const PAUSE_MS_MAX = 2_000;
const ATTEMPTS_MAX = 5;
const BATCH_MAX = 50;
const ANSWER_BYTES_MAX = 96 * 1024 * 1024;
const ONCE = new Set(["acts.carry", "patients.leave", "patients.take"]);
const NOT_RUN = new Set(["rpc.busy", "rpc.shutting_down", "rpc.behind", "rpc.unreachable"]);

/** The clients of a page share a socket, so their calls need distinct IDs. */
let lastId = 0;

export const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** @param {string} address `host:port`, or a URL without a path @returns {string} */
export function urlOf(address) {
  const text = address.includes("://") ? address : `http://${address}`;
  const url = URL.canParse(text) ? new URL(text) : null;
  const plain = url && /^https?:$/.test(url.protocol) && !url.search && !url.hash && !url.username;
  require(plain, "rpc.unreachable", `${address} is no address of a node, http://host:port`);
  return url.href.replace(/\/$/, "").replace(/(\/\/[^/]+)$/, "$1/rpc");
}

/** The refusal in an error object of a node. @param {any} error */
export function refusalOf({ code, message, data }) {
  const known = typeof data?.code === "string" && /^[a-z_]+\.[a-z_]+$/.test(data.code);
  if (!known) return new Refused("rpc.remote_error", `${message} (${code})`);
  return new Refused(data.code, data.detail ?? "", { retryAfterMs: data.retry_after_ms });
}

/** The error with which a portal listener asks for a token, or refuses one. */
export const UNAUTHORISED = "portal.unauthorised";

export class Rpc {
  /** Signs a token for a portal listener. @type {(() => string | Promise<string>) | null} */
  token = null;
  #current = 0;
  /** The calls that wait for the next batch, by their method and parameters. */
  #gathered = new Map();
  /** The answer to a `node.status` request that has not been sent yet. @type {Promise<any> | null} */
  #nextStatus = null;

  /** @param {string | string[]} addresses @param {{timeoutMs?: number}} [options] */
  constructor(addresses, { timeoutMs = CALL_MS } = {}) {
    this.urls = [addresses].flat().map(urlOf);
    require(this.urls.length, "rpc.unreachable", "no address was given");
    this.timeoutMs = timeoutMs;
  }

  /** Ask the next node first from now on. */
  turn() {
    this.#current = (this.#current + 1) % this.urls.length;
  }

  /** Each node by itself: custodians are asked one by one. @returns {Rpc[]} */
  get each() {
    return this.urls.map((url) => Object.assign(new Rpc(url, { timeoutMs: this.timeoutMs }), { token: this.token }));
  }

  /** Return a client for the same nodes, without the token. */
  anonymous() {
    const copy = new Rpc(this.urls, { timeoutMs: this.timeoutMs });
    copy.#current = this.#current;
    return copy;
  }

  /**
   * Call a method by name; parameters and results as in docs/reference/rpc.md.
   * `opened` makes of a result what is returned, and refuses as the node could.
   * @param {string} method @param {Record<string, any>} [params]
   * @param {{timeoutMs?: number, opened?: (result: any) => any}} [options]
   * @returns {Promise<any>}
   */
  call(method, params, options) {
    return method === "node.status" && !params && !options ? this.#status() : this.#call(method, params, options);
  }

  // Callers that ask at the same time share a request. It leaves after all of them have asked, so no answer is stale.
  async #status() {
    this.#nextStatus ??= pause(0).then(() => {
      this.#nextStatus = null;
      return this.#call("node.status");
    });
    return structuredClone(await this.#nextStatus);
  }

  #call(method, params = {}, { timeoutMs = this.timeoutMs, opened = (result) => result } = {}) {
    return authenticated(this, params, (given) => {
      const one = this.#request(method, given);
      return this.#ask(one, (answer, url) => opened(resultOf(answer, one.id, url)), timeoutMs, ONCE.has(method));
    });
  }

  /**
   * The same, for a method that changes nothing: calls that are made at the same time go in one message, and equal calls
   * go only once.
   * @param {string} method @param {Record<string, any>} params @returns {Promise<any>}
   */
  gathered(method, params) {
    return authenticated(this, params, (given) => this.#gather(method, given));
  }

  #gather(method, params) {
    const key = JSON.stringify([method, params]);
    if (!this.#gathered.size) setTimeout(() => this.#sendGathered());
    if (this.#gathered.has(key)) return this.#gathered.get(key).promise.then((result) => structuredClone(result));
    this.#gathered.set(key, { one: this.#request(method, params), ...Promise.withResolvers() });
    return this.#gathered.get(key).promise;
  }

  #request(method, params) {
    return { jsonrpc: "2.0", id: ++lastId, method, params };
  }

  #sendGathered() {
    const all = [...this.#gathered.values()];
    this.#gathered.clear();
    for (let at = 0; at < all.length; at += BATCH_MAX) {
      const part = all.slice(at, at + BATCH_MAX);
      const read = (answers, url) => {
        if (answers?.error) throw refusalOf(answers.error);
        require(Array.isArray(answers), "rpc.remote_error", `${url}: no answers to a batch`);
        return [new Map(answers.map((answer) => [answer?.id, answer])), url];
      };
      this.#ask(part.map(({ one }) => one), read, this.timeoutMs, false).then(([answers, url]) => {
        for (const { one, resolve, reject } of part) settle(() => resultOf(answers.get(one.id), one.id, url), resolve, reject);
      }, (error) => part.forEach(({ reject }) => reject(error)));
    }
  }

  // Ask until somebody answers, or the time is up.
  async #ask(message, read, timeoutMs, isOnce) {
    const ended = new AbortController();
    const timer = setTimeout(() => ended.abort(), timeoutMs);
    const body = JSON.stringify(message);
    try {
      for (let [wait, attempt] = [PAUSE_MS, 1]; ; [wait, attempt] = [Math.min(2 * wait, PAUSE_MS_MAX), attempt + 1]) {
        try {
          return await this.#first(async (url) => read((await askOverSocket(url, message, ended.signal)) ?? (await exchange(url, body, ended.signal)), url), isOnce);
        } catch (error) {
          if (ended.signal.aborted) throw new Refused("rpc.timeout", `no answer within ${timeoutMs} ms`);
          if (!NOT_RUN.has(error.code) || attempt === ATTEMPTS_MAX) throw error;
          await pause(error.retryAfterMs ?? wait);
        }
      }
    } finally {
      clearTimeout(timer);
      ended.abort(); // whoever answers late is not waited for
    }
  }

  // What the first node says that answers; each further one is asked when those before are silent or gone.
  #first(ask, isOnce) {
    const { promise, resolve, reject } = Promise.withResolvers();
    const [first, count] = [this.#current, this.urls.length];
    let asked = 0;
    let waiting = 0;
    const next = () => {
      const place = (first + asked++) % count;
      waiting += 1;
      const silence = isOnce ? undefined : setTimeout(() => asked < count && next(), SILENCE_MS);
      ask(this.urls[place]).then(
        (answer) => {
          this.#current = place;
          resolve(answer);
        },
        (error) => {
          waiting -= 1;
          if (!NOT_RUN.has(error.code)) reject(error);
          else if (asked < count) next();
          else if (!waiting) reject(error);
        },
      ).finally(() => clearTimeout(silence));
    };
    next();
    return promise;
  }
}

/**
 * Make a call, and repeat it with a token if a portal listener asks for one. A token identifies the wallet, so calls that
 * need none stay anonymous.
 * @param {Rpc} rpc @param {Record<string, any>} params @param {(params: Record<string, any>) => Promise<any>} call
 */
export async function authenticated(rpc, params, call) {
  try {
    return await call(params);
  } catch (error) {
    if (error.code !== UNAUTHORISED || !rpc.token) throw error;
    return call({ ...params, token: await rpc.token() });
  }
}

async function exchange(url, body, signal) {
  let response;
  let text;
  try {
    response = await fetch(url, { method: "POST", body, signal, headers: { "Content-Type": "application/json" },
      credentials: "omit", redirect: "error", cache: "no-store", referrerPolicy: "no-referrer" });
    text = await bounded(response);
  } catch (error) {
    throw error instanceof Refused ? error : new Refused("rpc.unreachable", `${url}: ${error.message}`);
  }
  try {
    return JSON.parse(text);
  } catch {
    const code = response.status >= 500 ? "rpc.unreachable" : "rpc.remote_error";
    throw new Refused(code, `${url}: HTTP ${response.status}, not JSON`);
  }
}

function settle(act, resolve, reject) {
  try {
    resolve(act());
  } catch (error) {
    reject(error);
  }
}

/** The result in an answer, or its refusal. */
export function resultOf(answer, id, url) {
  if (answer?.error) throw refusalOf(answer.error);
  require(answer?.id === id && answer.result !== undefined, "rpc.remote_error", `${url}: the answer is to no request of ours`);
  return answer.result;
}

async function bounded(response) {
  const decoder = new TextDecoder();
  let [text, size] = ["", 0];
  for await (const piece of piecesOf(response)) {
    size += piece.length;
    require(size <= ANSWER_BYTES_MAX, "rpc.remote_error", `an answer of more than ${ANSWER_BYTES_MAX} bytes`);
    text += decoder.decode(piece, { stream: true });
  }
  return text + decoder.decode();
}

/** The pieces of a response, as they come. @param {Response} response */
export async function* piecesOf(response) {
  const reader = response.body?.getReader();
  if (!reader) return;
  try {
    for (let { done, value } = await reader.read(); !done; { done, value } = await reader.read()) yield value;
  } finally {
    await reader.cancel().catch(() => {});
  }
}
