// An accounting that somebody took home (`accounting.proof.json`, docs/concepts/accounting.md), checked with the genesis file alone:
// every line, their order, and that none is missing up to the time of its receipt.

import { verifyReceipt } from "../receipt.js";
import { checkedLines } from "./access-log.js";
import { fromBase64 } from "./base64.js";
import { stateKey, stateValue } from "./codec.js";
import { tagged } from "./hash.js";
import { fromHex, toHex } from "../msgpack.js";
import { require } from "./refused.js";

const VERSION = 1;
const NOTHING = { lines: 0, head: "00".repeat(32) };

/**
 * Refuses with `accounting.broken` where the lines are not what the ledger has, and throws what `verifyReceipt` does.
 * @param {any} proof the file's JSON @param {any} genesis what `readGenesis` made of the genesis file
 * @returns {Promise<{patient: string, lines: any[], count: number, timeMs: number, sealedBy: string[]}>}
 */
export async function verifyAccounting(proof, genesis) {
  require(proof.version === VERSION, "codec.newer_version", `an accounting of version ${proof.version}`);
  const isWhole = /^[0-9a-f]{32}$/.test(proof.patient) && typeof proof.receipt === "string" &&
    Array.isArray(proof.entries) && proof.entries.every((one) => typeof one === "object" && one !== null);
  require(isWhole, "accounting.broken", "a part is missing");
  const { patient, entries } = proof;
  const proved = await verifyReceipt(fromBase64(proof.receipt), genesis);
  require(proved.key === stateKey("accounting", patient), "accounting.broken", "the receipt is of something else");
  const head = proved.value === null ? NOTHING : stateValue("accounting", fromHex(proved.value));
  const rows = entries.map(({ number, digest, line }) =>
    ({ number, line, digest: line ? toHex(tagged("consilium/accounting-line/1", fromBase64(line))) : digest }));
  return { patient, lines: checkedLines(rows, head, patient), count: head.lines, timeMs: proved.timeMs, sealedBy: proved.sealedBy };
}
