// Events of the chain, past ones and as they are committed. They are the word of the node that tells them.

import { fromBase64 } from "./base64.js";
import { eventOf } from "./codec.js";
import { authenticated, pause } from "./rpc.js";
import { Socket } from "./socket.js";

const GIVE_UP_MS = 60_000;
const PAUSE_MS = 250;
const WAITING_MAX = 10_000;
const BEAT_MS = 30_000;
const SILENT = new Set(["rpc.unreachable", "rpc.timeout"]);
const LOST = new Set([...SILENT, "rpc.busy", "rpc.shutting_down"]);

/** An event of a node, with its data decoded. It is the node's word. */
export const told = ({ cursor, event }) => ({ cursor, kind: event.kind, subjects: event.subjects,
  transaction: event.transaction, operation: event.operation, timeMs: event.time_ms,
  data: eventOf(event.kind, fromBase64(event.data)) });

/**
 * Events as they are committed, across lost connections: none is missed, and none comes twice. It ends with the loop that
 * reads it. `after` is the cursor of the last event that was dealt with, "now", or nothing: from the first.
 * @param {import("./rpc.js").Rpc} rpc @param {{after?: string, kinds?: string[], subject?: string, signal?: AbortSignal}} [choice]
 */
export async function* follow(rpc, { after, kinds, subject, signal } = {}) {
  let lost = Date.now();
  for (let turn = 0; !signal?.aborted; turn++) {
    const come = [];
    /** @type {(value?: any) => void} */
    let wake = () => {};
    let socket;
    let beat;
    const close = () => socket?.close();
    signal?.addEventListener("abort", close);
    try {
      socket = await Socket.open(rpc.urls[turn % rpc.urls.length], (method, params) => {
        if (method !== "events.event" || come.length >= WAITING_MAX) return socket?.close();
        come.push(params);
        wake();
      });
      if (signal?.aborted) return;
      const choice = Object.entries({ after, kinds, subject }).filter(([, value]) => value !== undefined);
      const begun = await authenticated(rpc, Object.fromEntries(choice), (params) => socket.call("events.subscribe", params));
      after = begun.after;
      // A phone that changes its network is not told that the connection is gone.
      beat = setInterval(() => socket.call("node.status").catch(() => socket.close()), BEAT_MS);
      let isOpen = true;
      socket.closed.then(() => {
        isOpen = false;
        wake();
      });
      while (isOpen || come.length) {
        for (let one = come.shift(); one; one = come.shift()) {
          after = one.cursor;
          yield told(one);
        }
        lost = Date.now();
        if (isOpen) await new Promise((resolve) => (wake = resolve));
      }
    } catch (error) {
      if (!LOST.has(error.code) || Date.now() - lost > GIVE_UP_MS) throw error;
    } finally {
      clearInterval(beat);
      signal?.removeEventListener("abort", close);
      close();
    }
    await pause(PAUSE_MS);
  }
}

/**
 * All events up to the newest, by the node's word.
 * @param {import("./rpc.js").Rpc} rpc @param {{after?: string, kinds?: string[], subject?: string}} [choice]
 */
export async function* pastEvents(rpc, { after, kinds, subject } = {}) {
  for (let more = true; more; ) {
    const page = await rpc.call("events.list", { limit: 1000, ...(after && { after }), ...(kinds && { kinds }),
      ...(subject && { subject }) });
    yield* page.events.map(told);
    [after, more] = [page.next, page.more && page.events.length > 0];
  }
}

/**
 * Past events as each of the nodes tells them, one node after the other; one that does not answer is passed over, unless none
 * does.
 * @param {import("./rpc.js").Rpc} rpc @param {{kinds?: string[], subject?: string}} choice
 */
export async function* eventsOfAll(rpc, choice) {
  let [heard, problem] = [0, null];
  for (const node of rpc.each) {
    try {
      yield* pastEvents(node, choice);
      heard += 1;
    } catch (error) {
      if (!SILENT.has(error.code)) throw error;
      problem = error;
    }
  }
  if (!heard) throw problem;
}
