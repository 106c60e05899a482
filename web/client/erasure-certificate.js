// What the certificate of an erasure proves to who has the genesis file (docs/concepts/erasure.md): who ordered what, who attests to
// have destroyed it, and who has not.

import { same, toHex, fromHex, whole } from "../msgpack.js";
import { verifyReceipt } from "../receipt.js";
import { bodyOf, resultOf, stateKey, stateValue } from "./codec.js";
import { tagged } from "./hash.js";
import { require } from "./refused.js";

export const MAGIC = "consilium erasure certificate ";
const VERSIONS = ["1", "2"];
const BYTES_MAX = 64 * 1024 * 1024;
const RECEIPT_BYTES_MAX = 16 * 1024 * 1024;
const [HOLDERS_MAX, EPOCHS_MAX, RECIPIENTS_MAX] = [256, 1024, 10_000];
const CODE = "erasure.bad_certificate";

const receipt = (r) => r.bin(RECEIPT_BYTES_MAX);
const certificate = (r) => {
  r.fields(8);
  const version = Number(r.uint());
  return { version, erasure: toHex(r.bin(16, 16)), order: receipt(r), carriedOut: r.optional(receipt), attestations: r.array(receipt, HOLDERS_MAX),
    epochs: r.array(receipt, EPOCHS_MAX), recipients: r.array(recipient, RECIPIENTS_MAX), checksum: r.bin(32, 32) };
};
const recipient = (r) => {
  r.fields(5);
  const [reader, institution] = [toHex(r.bin(16, 16)), r.optional(() => toHex(r.bin(16, 16)))];
  return { reader, institution, requests: Number(r.uint()), lastMs: Number(r.uint()), transaction: toHex(r.bin(32, 32)) };
};

/**
 * `timeMs` and `sealedBy` are of the newest receipt in it. `attested` has the time by holder, `missing` the holders that have not. Of each key, `isDestroyed` says whether so many
 * attested that too few are left to open anything. The recipients are the word of the node that made the file. Refuses with
 * `erasure.bad_certificate`, and throws what `verifyReceipt` does.
 * @param {Uint8Array} bytes the file's @param {any} genesis what `readGenesis` made of the genesis file
 */
export async function verifyCertificate(bytes, genesis) {
  const end = bytes.indexOf(10);
  const version = new TextDecoder().decode(bytes.subarray(MAGIC.length, Math.max(end, 0)));
  require(VERSIONS.includes(version), /^\d+$/.test(version) ? "codec.newer_version" : CODE, "of another version");
  const body = bytes.subarray(end + 1);
  const made = whole(body, BYTES_MAX, certificate);
  require(same(made.checksum, tagged("consilium/erasure-certificate/1", body.subarray(0, -34))), CODE, "the checksum is wrong");
  const order = await verifyReceipt(made.order, genesis);
  const asked = requestIn(order, made.erasure);
  let verdict = asked.result;
  require(asked.body.erasure === made.erasure, CODE, "the order is of another erasure");
  if (made.carriedOut) {
    const carried = operationOf(await verifyReceipt(made.carriedOut, genesis), "erasure.carry_out");
    require(carried.body.erasure === made.erasure, CODE, "what was carried out is another erasure");
    verdict = carried.result;
  }
  /** @type {Map<string, number>} */
  const attested = new Map();
  let newest = order;
  for (const one of made.attestations) {
    const proved = await verifyReceipt(one, genesis);
    const belongs = operationOf(proved, "erasure.attest").body.erasure === made.erasure && verdict.holders.includes(proved.sender);
    require(belongs && !attested.has(proved.sender), CODE, `an attestation by ${proved.sender} does not belong here`);
    attested.set(proved.sender, proved.timeMs);
    if (proved.timeMs > newest.timeMs) newest = proved;
  }
  const entries = [];
  for (const one of made.epochs) entries.push(await verifyReceipt(one, genesis));
  const histories = entries.filter((one) => one.value && one.key?.startsWith(stateKey("sharing", "00".repeat(16), 0).slice(0, 2)));
  const former = new Map(histories.map((one) => [one.key.slice(2), stateValue("sharing", fromHex(one.value)).former]));
  const keys = entries.filter((one) => !histories.includes(one)).map((one) => keyOf(one, attested, former.get(one.key?.slice(2))));
  const { patient, records, compartment, basis } = asked.body;
  return { erasure: made.erasure, patient, records, compartment, basis, orderedBy: asked.sender, orderedMs: asked.timeMs,
    outcome: verdict.outcome, kept: verdict.kept, holders: verdict.holders, attested, keys, timeMs: newest.timeMs, sealedBy: newest.sealedBy,
    missing: verdict.holders.filter((one) => !attested.has(one)), recipients: made.recipients };
}

// For a restored erasure, the receipt of its state entry replaces the receipt of the request, which a recovery may have lost.
function requestIn(order, erasure) {
  if (!order.value || order.key !== stateKey("erasure", erasure)) {
    return { ...operationOf(order, "erasure.request"), sender: order.sender, timeMs: order.timeMs };
  }
  const entry = stateValue("erasure", fromHex(order.value));
  return { body: { ...entry, erasure }, result: entry, sender: entry.requested_by, timeMs: entry.requested_ms };
}

function operationOf(proved, name) {
  const at = proved.code === "ok" ? proved.operations.findIndex((one) => one.name === name) : -1;
  require(at >= 0, CODE, `no receipt of ${name} taking effect`);
  return { body: bodyOf(name, fromHex(proved.operations[at].body)), result: resultOf(name, fromHex(proved.results[at])) };
}

// Of whose n custodians k open something together: so n - k + 1 that destroyed their shares are enough.
function keyOf(proved, attested, former = []) {
  const prefix = stateKey("epoch", "00".repeat(16), 0);
  const isKey = proved.key?.length === prefix.length && proved.key.startsWith(prefix.slice(0, 2)) && proved.value !== null;
  require(isKey, CODE, "a receipt is of no compartment's key");
  const { custodians, commitments } = stateValue("epoch", fromHex(proved.value));
  const gone = custodians.filter((one) => attested.has(one)).length;
  const isDestroyed = gone >= custodians.length - commitments.length + 1 && former.every((one) => attested.has(one));
  return { custodians: custodians.length, attested: gone, isDestroyed, ...(former.length ? { former } : {}) };
}
