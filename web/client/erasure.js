// What a patient does about forgetting: order it, and have it certified (docs/concepts/erasure.md).

import { fromHex, join, packed } from "../msgpack.js";
import { stateKey } from "./codec.js";
import { originalsOutside, planErasure, requestParts } from "./erasure-plan.ts";
import { eventsOfAll, pastEvents } from "./events.js";
import { tagged } from "./hash.js";
import { require } from "./refused.js";
import { newId } from "./session.js";

const RECIPIENTS_MAX = 10_000;

/**
 * Have records erased, a compartment through its current epoch, or, with neither, everything. The answer says what came of it,
 * and what is kept back, by whom and until when.
 * @param {import("./session.js").Session} session
 * @param {{records?: string[], compartment?: string, patient?: string, basis?: string, plan?: import("./erasure-plan.ts").ErasurePlan | null}} [what]
 *   the records are erased with their parts, as `plan` says if the requester has confirmed one
 * @returns {Promise<{erasure: string, outcome: string, due_ms: number, kept: any[], holders: string[], kept_files?: string[], unread_records?: string[]}>}
 */
export async function erase(session, { records = null, compartment = null, patient = session.identity, basis = "consent-withdrawn", plan = null } = {}) {
  const epoch = compartment === null ? null : (await session.state("compartment", compartment)).epoch;
  plan ??= records && (await planErasure(session, patient, records, await erasures(session, patient)));
  const body = { erasure: plan?.erasure ?? newId(), patient, records: plan?.batches[0] ?? null, compartment, epoch, basis };
  if (plan) await requestParts(session, body, plan.batches.slice(1), plan.files);
  else if (compartment && patient === session.identity) {
    // The originals' authors follow up what fails here.
    await originalsOutside(session, compartment).then((batches) => requestParts(session, body, batches, [])).catch((error) => {
      if (!error.code) throw error;
    });
  }
  const { results: [verdict] } = await session.act("erasure.request", body);
  const keptIds = plan?.selection.left.filter((id) => plan.family.chart.history(id)[0] === id);
  if (keptIds?.length) verdict.kept_files = keptIds;
  if (plan?.selection.unread.length) verdict.unread_records = plan.selection.unread;
  return verdict;
}

/**
 * The erasures that were ordered about a patient, oldest first, each as the ledger proves it at `timeMs`. That none is missing
 * is the nodes' word.
 * @param {import("./session.js").Session} session @returns {Promise<any[]>}
 */
export async function erasures(session, patient = session.identity) {
  const ids = new Set();
  for await (const { data } of eventsOfAll(session.rpc, { kinds: ["erasure.requested"], subject: patient })) ids.add(data.erasure);
  const found = await Promise.all([...ids].map(async (id) => {
    const { value, timeMs } = await session.stateAt("erasure", id);
    return value?.patient === patient ? { erasure: id, ...value, timeMs } : null;
  }));
  return found.filter(Boolean).sort((one, other) => one.requested_ms - other.requested_ms);
}

/**
 * Whether a pending erasure of a category would destroy records that were added after the request. The ledger erases whole epochs.
 * @param {import("./session.js").Session} session @param {any} erasure an entry of `erasures` @returns {Promise<boolean>}
 */
export async function coversNewerRecords(session, { patient, compartment, epoch, requested_ms }) {
  if (compartment === null) return false;
  for await (const { timeMs, data } of eventsOfAll(session.rpc, { kinds: ["records.anchored"], subject: patient })) {
    if (timeMs <= requested_ms || data.compartment !== compartment) continue;
    const record = await session.state("record", data.record);
    if (!record || record.epoch <= epoch) return true;
  }
  return false;
}

/**
 * The certificate of an erasure as it stands: a file that the genesis file alone is enough to check. Who has not attested yet is
 * missing in it.
 * @param {import("./session.js").Session} session @param {string} id @returns {Promise<Uint8Array>}
 */
export async function erasureCertificate(session, id) {
  const known = await session.state("erasure", id);
  require(known, "erasure.unknown", id);
  const receipt = (params) => session.receipt(params);
  const [orders, carried, attestations, restorations] = [[], [], [], []];
  const kinds = { "erasure.requested": orders, "erasure.carried_out": known.due_ms > known.requested_ms ? carried : [], "erasure.attested": attestations,
    "erasure.restored": restorations };
  for await (const { kind, transaction } of pastEvents(session.rpc, { kinds: Object.keys(kinds), subject: id })) {
    if (kind === "erasure.carried_out") attestations.length = 0; // The holders attest again if a restored erasure destroys its key later.
    kinds[kind].push(await receipt({ kind: "verdict", transaction }));
  }
  require(orders.length, "erasure.unknown", id);
  const places = await placesOf(session, known);
  const epochs = known.carried_out_ms === null ? [] : places.flatMap(([compartment, last]) =>
    last === null ? [] : Array.from({ length: last + 1 }, (_, epoch) => [compartment, epoch]));
  const shared = [];
  for (const place of epochs) {
    shared.push(await receipt({ kind: "state", key: stateKey("epoch", ...place) }));
    const hasFormer = (await session.state("sharing", ...place))?.former.length;
    if (hasFormer) shared.push(await receipt({ kind: "state", key: stateKey("sharing", ...place) }));
  }
  const recipients = await recipientsOf(session, known, new Set(places.map(([compartment]) => compartment)));
  const version = shared.length > epochs.length ? 2n : 1n; // Version 2 names former custodians.
  const magic = new TextEncoder().encode(`consilium erasure certificate ${version}\n`);
  const [order, execution] = restorations.length ? [await receipt({ kind: "state", key: stateKey("erasure", id) }), null]
    : [orders[0], carried[0] ?? null];
  const body = packed([version, fromHex(id), order, execution, attestations, shared, recipients, new Uint8Array(32)]);
  // The checksum is the last field: two bytes that announce it, then 32.
  return join(magic, body.subarray(0, -32), tagged("consilium/erasure-certificate/1", body.subarray(0, -34)));
}

// The compartments that are meant, each with the last epoch whose key is destroyed; null where none is.
async function placesOf(session, { records, compartment, epoch, patient }) {
  if (compartment !== null) return [[compartment, epoch]];
  if (records !== null) {
    const found = await Promise.all(records.map((one) => session.state("record", one)));
    return [...new Set(found.filter(Boolean).map((one) => one.compartment))].map((one) => [one, null]);
  }
  const { compartments = [] } = (await session.state("patient", patient)) ?? {};
  return Promise.all(compartments.map(async (one) => [one, (await session.state("compartment", one))?.epoch ?? 0]));
}

// Who was allowed to read there before: a line for each reader, by the nodes' word.
async function recipientsOf(session, { patient, carried_out_ms, requested_ms }, places) {
  const found = new Map();
  for await (const { timeMs, transaction, data } of pastEvents(session.rpc, { kinds: ["access.decided"], subject: patient })) {
    if (timeMs > (carried_out_ms ?? requested_ms)) break;
    const requests = data.lines.filter((one) => one.allow && places.has(one.compartment)).length;
    if (!requests) continue;
    const earlier = found.get(data.reader)?.[2] ?? 0n;
    const institution = data.institution && fromHex(data.institution);
    found.set(data.reader, [fromHex(data.reader), institution, earlier + BigInt(requests), BigInt(timeMs), fromHex(transaction)]);
  }
  return [...found.values()].slice(-RECIPIENTS_MAX);
}
