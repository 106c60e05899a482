// Trials as the ledger proves them, with the registrations that they name. Each document is held against the SHA-256 that the
// ledger has of it, so the node's word counts for nothing.

import { toHex } from "consilium-web/msgpack.js";
import { Refused, require } from "consilium-web/client/refused.js";
import { published } from "./published.js";

const NUMBER_CHARS = 40;
const WITHIN = /NCT\d{8}|ISRCTN\d{8}|DRKS\d{8}/;
const ID = /^[0-9a-f]{32}$/;
const SPACE_HEX = "20";

/**
 * @typedef {{number: number, version: any, approvals: any[], registration: Record<string, any> | null}} Said
 * @typedef {{id: string, trial: any, versions: Said[], timeMs: number}} Known
 */

/**
 * The trials under a registry's number, however it is typed, or the one with an id. Refuses `register.unknown`.
 * @param {import("consilium-web/client/session.js").Session} session @param {string} node @param {string} text
 * @returns {Promise<Known[]>}
 */
export async function trialsOf(session, node, text) {
  const bare = text.replace(/\s/g, "");
  const ids = ID.test(bare.toLowerCase()) ? [bare.toLowerCase()] : await under(session, bare.toUpperCase());
  require(ids.length, "register.unknown", text.slice(0, 80));
  return Promise.all(ids.map((id) => trialOf(session, node, id)));
}

async function under(session, typed) {
  const number = (WITHIN.exec(typed)?.[0] ?? typed.replace(/^(EUCTR|EUCT|EUDRACT|UTN)[:-]?/, "")).slice(0, NUMBER_CHARS);
  const key = toHex(new TextEncoder().encode(number)).padEnd(2 * NUMBER_CHARS, SPACE_HEX);
  if (key.length > 2 * NUMBER_CHARS) return []; // other letters than registries have
  return ((await session.state("namesakes", key))?.trials ?? []).map((one) => one.trial);
}

async function trialOf(session, node, id) {
  const { value: trial, timeMs } = await session.stateAt("trial", id);
  require(trial, "register.unknown", id);
  const numbers = Array.from({ length: trial.versions }, (_, at) => at + 1);
  return { id, trial, timeMs, versions: await Promise.all(numbers.map((number) => versionOf(session, node, id, number))) };
}

async function versionOf(session, node, id, number) {
  const [version, approved] = await Promise.all([session.state("trialversion", id, number), session.state("trialapprovals", id, number)]);
  const isRegistration = version.paper === "registration" && version.document;
  return { number, version, approvals: approved?.approvals ?? [], registration: isRegistration ? await registrationOf(node, version) : null };
}

/** Null where somebody published something else as a registration. */
async function registrationOf(node, { document, file }) {
  const answer = await fetch(`${node}/documents/${document}`);
  if (!answer.ok) throw new Refused("rpc.unreachable", `documents/${document}: ${answer.status}`);
  const bytes = await answer.arrayBuffer();
  require(toHex(new Uint8Array(await crypto.subtle.digest("SHA-256", bytes))) === file, "documents.other_bytes", document);
  return published(new TextDecoder().decode(bytes));
}
