// What a file is that somebody dropped, and what it proves to who has the network's genesis file. Nothing leaves the page.

import { verifyAccounting } from "../../client/accounting-proof.js";
import { bodyOf, entryOf, resultOf, stateValue } from "../../client/codec.js";
import { MAGIC, verifyCertificate } from "../../client/erasure-certificate.js";
import { Refused } from "../../client/refused.js";
import { loadSodium } from "../../client/sodium.js";
import { identityOf } from "../../client/wallet.js";
import { Malformed, fromHex, toHex } from "../../msgpack.js";
import { readGenesis, verifyReceipt } from "../../receipt.js";
import { tidy } from "../parts/staff.js";
import { identifyWitnessFile, provedUnder } from "./proofs-witnessed.ts";

const BYTES_MAX = 64 * 1024 * 1024;
const RECEIPT = [0x98, 0x01]; // eight fields, of which the first is the version
/** By what `verifyReceipt` says, the word for why a file proves nothing here; else it is damaged. @type {[RegExp, string][]} */
const REASONS = [[/another chain/, "other"], [/a header that you trust|whose seals/, "trust"], [/newer_version|another version/, "newer"]];

/**
 * @typedef {{kind: "genesis", network: string, chainId: string, genesis: any}} GenesisFile
 * @typedef {{kind: "card", id: string, name: string}} Card
 * @typedef {{kind: "receipt" | "certificate" | "accounting", bytes?: Uint8Array, prove: (genesis: any) => Promise<any>}} Provable
 * @typedef {{kind: "unknown" | "damaged" | "wallet" | "table" | "timestamp" | "large" | "empty" | "unreadable"}} Useless
 */

/** What a file is, by what is in it. @param {File} file @returns {Promise<GenesisFile | Card | Provable | Useless | import("./proofs-witnessed.ts").WitnessFile>} */
export async function identify(file) {
  if (file.size > BYTES_MAX) return { kind: "large" };
  await loadSodium();
  let bytes;
  try {
    bytes = new Uint8Array(await file.arrayBuffer());
  } catch {
    return { kind: "unreadable" }; // a folder; or a file that was moved meanwhile
  }
  if (!bytes.length) return { kind: "empty" };
  const text = new TextDecoder().decode(bytes);
  if (text.startsWith(MAGIC)) return { kind: "certificate", prove: (genesis) => verifyCertificate(bytes, genesis) };
  if (RECEIPT.every((byte, i) => bytes[i] === byte)) return { kind: "receipt", bytes, prove: async (genesis) => described(await verifyReceipt(bytes, genesis)) };
  if (text.startsWith("consilium wallet")) return { kind: "wallet" };
  if (text.startsWith("number,kind,time") || text.includes("IHE.BasicAudit")) return { kind: "table" };
  return text.trimStart().startsWith("{") && text.includes('"consilium-') ? document(text) : (await identifyWitnessFile(bytes, text)) ?? { kind: "unknown" };
}

/** @returns {Promise<GenesisFile | Card | Provable | Useless>} */
async function document(text) {
  let said;
  try {
    said = JSON.parse(text);
  } catch {
    return { kind: "damaged" };
  }
  const format = String(said.format).split("/")[0];
  if (format === "consilium-accounting") return { kind: "accounting", prove: (genesis) => verifyAccounting(said, genesis) };
  if (format === "consilium-card" && /^[0-9a-f]{64}$/.test(said.key)) return { kind: "card", id: identityOf(said.key), name: tidy(String(said.name)) };
  if (format === "consilium-timestamp") return { kind: "timestamp" };
  if (format !== "consilium-genesis") return { kind: "unknown" };
  try {
    const genesis = await readGenesis(text);
    return { kind: "genesis", network: genesis.network, chainId: said.chain_id, genesis };
  } catch {
    return { kind: "damaged" };
  }
}

/**
 * What a file proves by one of these genesis files; or in one word why it proves nothing.
 * @param {Provable} file @param {any[]} known what `readGenesis` made of them @returns {Promise<any>}
 * @param {import("./proofs-witnessed.ts").Trust | null} trust If it is given, a receipt must satisfy its witness policy.
 */
export async function proved(file, known, trust = null) {
  if (trust && file.bytes) {
    const found = await provedUnder(file.bytes, trust, known);
    return "why" in found ? found : described(found);
  }
  if (trust) return { ...(await proved(file, known)), isOutsidePolicy: true };
  let why = "other";
  for (const genesis of known) {
    try {
      return { ...(await file.prove(genesis)), network: genesis.network, chainId: toHex(genesis.chainId) };
    } catch (error) {
      if (!(error instanceof Malformed || error instanceof Refused)) throw error;
      const [, word] = REASONS.find(([said]) => said.test(error.message)) ?? [null, "damaged"];
      if (word !== "other") why = word;
    }
  }
  return { why };
}

async function described(found) {
  if (found.kind === "state") {
    const entry = entryOf(found.key);
    return { ...found, entry: entry && { ...entry, value: found.value && readable(() => stateValue(entry.name, fromHex(found.value))) } };
  }
  const acts = found.operations.map(({ name, body }, i) => ({ name, body: readable(() => bodyOf(name, fromHex(body))),
    result: found.code === "ok" ? readable(() => resultOf(name, fromHex(found.results[i]))) : null }));
  const refused = found.kind === "verdict" && found.code !== "ok" ? await new Refused(found.code).explained() : null;
  return { ...found, acts, refused };
}

// What newer rules wrote is proved all the same; there are no words for it here.
function readable(read) {
  try {
    return read();
  } catch {
    return null;
  }
}
