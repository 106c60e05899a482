// Books and joins as the pages do, at a node that a test names on standard input, over a line that fails.
import "../../../../../../tests/web/resolving.mjs";
import { readFileSync } from "node:fs";

const { node, genesis, nowMs, clinic, form, voucher, empty } = JSON.parse(readFileSync(0, "utf8"));
Date.now = () => nowMs; // the network in memory has a clock of its own
globalThis.document = { documentElement: {} }; // where the pages note their language

const { Refused } = await import("consilium-web/client/refused.js");
const { Session } = await import("consilium-web/client/session.js");
const { loadSodium } = await import("consilium-web/client/sodium.js");
const { booker, join } = await import("../../portal/acting.js");
const { hoursOf } = await import("../../portal/offers.js");
await loadSodium();

const session = await Session.open({ nodes: node, genesis });
const call = session.rpc.call.bind(session.rpc);
const [hour] = await hoursOf(session, clinic, nowMs);
const kept = new Set();
const book = booker(session, hour, { keep: ({ code }) => kept.add(code), drop: ({ code }) => kept.delete(code) });
const wanted = { region: "DE", form, voucher, letter: { name: "Ada", born: "", contact: "", reason: "", patient: "" } };
const failed = (act) => act.then(() => "ok", (error) => [error.code ?? error.stack, kept.size]);

const refused = await failed(book({ ...wanted, voucher: empty }));

session.rpc.call = async (method, ...more) => {
  const answer = await call(method, ...more);
  if (method === "institutions.ask") throw new Refused("rpc.unreachable", "the answer is lost");
  return answer;
};
const lost = await failed(book(wanted));

// From here on the clinic is silent, and the page's own node hands in by itself.
session.rpc.call = async (method, ...more) => {
  if (method === "institutions.ask") throw new Refused("institutions.unreached", clinic);
  const answer = await call(method, ...more);
  return method === "node.status" ? { ...answer, institution: null } : answer;
};
const slip = await book(wanted);
const { operations } = await session.verdict((await join(session, slip.key, slip.visit, { clinic }, 0, form)).id);
console.log(JSON.stringify({ refused, lost, slip: slip.code, kept: [...kept], joined: operations[0].body }));
process.exit(0);
