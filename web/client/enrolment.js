// How somebody becomes a patient: the wallet proves that its key is its own, an institution enrols it, and the patient
// opens a compartment for each class of records, with secrets that the wallet makes and keeps.

import { fromHex, packed, toHex } from "../msgpack.js";
import { toBase64 } from "./base64.js";
import { decode } from "./codec.js";
import { tagged } from "./hash.js";
import { nodesOf } from "./institutions.js";
import { require } from "./refused.js";
import { pause } from "./rpc.js";
import { newId } from "./session.js";
import { commitmentsOf, makeSecret, sealParcels } from "./sharing.js";
import { identityOf } from "./wallet.js";

/** The classes of records, by their codes: the first is what is not sensitive. */
export const CLASSES = ["general", "psychiatry", "substance-use", "hiv", "reproductive", "genetics", "violence",
  "adolescent-confidential", "restricted"];
const SENSITIVE_THRESHOLD_MIN = 2;
const REPLICATED_FROM_VERSION = 5;
const REPLICATED_THRESHOLD_MIN = 2;
const FACTOR_MIN = 3;
const CUSTODIANS_MAX = 16;
const ATTEMPTS = 20;
const PAUSE_MS = 500;

/**
 * What a patient hands to the institution that enrols them: the body of its `identity.enrol`, in JSON.
 * @param {import("./wallet.js").Wallet} wallet @param {string} chainId @param {string} institution who enrols
 */
export function enrolment(wallet, chainId, institution) {
  const { signingKey: key, encryptionKey } = wallet;
  const signed = packed([fromHex(chainId), fromHex(institution), "patient", fromHex(key), fromHex(encryptionKey)]);
  const proof = toHex(wallet.sign(tagged("consilium/enrolment/1", signed)));
  return { kind: "patient", key, encryption_key: encryptionKey, proof };
}

/**
 * Open all compartments of a patient who was just enrolled. `custodian` and the next current members hold them, as
 * many as the network's replication factor requires. `save` is awaited with the wallet that has the secrets, before
 * anything is published: one that is lost can never be made again. Run again after an interruption, it goes on.
 * @param {import("./session.js").Session} session
 * @param {{custodian: string, save: (wallet: import("./wallet.js").Wallet) => any}} how
 */
export async function openCompartments(session, { custodian, save }) {
  const patient = session.identity;
  if (!(await session.state("patient", patient))) {
    const least = (await session.state("settings"))?.sensitive_threshold_min ?? SENSITIVE_THRESHOLD_MIN;
    const place = await placing(session, custodian, least);
    const made = CLASSES.map((_, code) => {
      const { custodians, threshold } = place(code === 0);
      const secret = makeSecret(threshold, custodians.length);
      return { compartment: newId(), code, custodians, secret };
    }).sort((one, other) => (one.compartment < other.compartment ? -1 : 1));
    session.wallet = session.wallet.keeping(...made.map(({ compartment, secret }) => ({ compartment, epoch: 0, secret })));
    await save(session.wallet);
    const compartments = made.map(({ compartment, code, custodians, secret }) => ({ compartment, general: code === 0,
      class_commitment: classCommitment(session, compartment, code), commitments: commitmentsOf(secret), custodians }));
    await session.act("records.open_compartments", { patient, compartments });
  }
  await deliverShares(session);
}

/** Of which class each of the patient's compartments is. @returns {Promise<Record<string, string>>} by the compartment's id */
export async function classesOf(session) {
  const { compartments = [] } = (await session.state("patient", session.identity)) ?? {};
  const found = await Promise.all(compartments.map(async (id) => {
    const { class_commitment: known } = await session.state("compartment", id);
    const code = CLASSES.findIndex((_, one) => classCommitment(session, id, one) === known);
    require(code >= 0, "records.class_map_wrong", id);
    return [id, CLASSES[code]];
  }));
  return Object.fromEntries(found);
}

export function classCommitment({ chainId, identity, wallet }, compartment, code) {
  const opening = [chainId, identity, compartment].map(fromHex);
  const value = packed([...opening, BigInt(code), fromHex(wallet.classBlinding(compartment))]);
  return toHex(tagged("consilium/class-commitment/1", value));
}

/** The institutions that founded the network, or those of them with a role. @returns {string[]} */
export function foundersOf(founding, role = null) {
  const found = founding.filter((one) => one.name === "identity.found").map((one) => decode("FoundInstitution", fromHex(one.body)));
  return found.filter((one) => role === null || one.roles.includes(role)).map((one) => identityOf(one.key));
}

// Returns a function that chooses a compartment's custodians and threshold, like client/custody/placement.py.
async function placing(session, custodian, least) {
  const [{ validators }, { value: rules, timeMs }] = await Promise.all([session.rpc.call("node.status", {}), session.stateAt("rules")]);
  const due = [...(rules?.past ?? []), ...(rules?.waiting.filter((one) => one.is_accepted && one.is_equipped) ?? [])];
  const version = due.findLast((one) => one.name === "shared" && one.from_ms <= timeMs && one.is_due !== false)?.version ?? 1;
  const factor = version < REPLICATED_FROM_VERSION ? 1 : (await session.state("replication"))?.factor ?? FACTOR_MIN;
  const members = await mayKeep(session, [...new Set(validators.map((one) => one.institution))].sort());
  const ring = [custodian, ...members.filter((one) => one > custodian), ...members.filter((one) => one < custodian)];
  if (Math.min(factor, members.length) >= FACTOR_MIN) {
    return (general) => {
      const threshold = Math.max(REPLICATED_THRESHOLD_MIN, general ? 1 : least);
      const custodians = ring.slice(0, Math.min(threshold + factor - REPLICATED_THRESHOLD_MIN, CUSTODIANS_MAX));
      return { custodians, threshold: Math.min(threshold, custodians.length) };
    };
  }
  const others = ring.length > least ? [] : await mayKeep(session, foundersOf(session.founding, "custodian"));
  const custodians = [...new Set([...ring, ...others])].slice(0, least + 1);
  return (general) => (general ? { custodians: [custodian], threshold: 1 } : { custodians, threshold: Math.min(least, custodians.length) });
}

async function mayKeep(session, institutions) {
  const may = await Promise.all(institutions.map(async (id) => {
    const [known, departure] = await Promise.all([session.state("identity", id), session.state("departure", id)]);
    return known?.status === "active" && known.roles.includes("custodian") && !departure?.is_leaving;
  }));
  return institutions.filter((_, i) => may[i]);
}

/**
 * Hand each custodian its share of every compartment, at its own node, or by way of the session's; who is not reached gets
 * it another time. Refuses, at the end, where too few were reached to open a record.
 */
export async function deliverShares(session) {
  const { compartments } = await session.state("patient", session.identity);
  const short = [];
  for (const compartment of compartments) {
    const { epoch } = await session.state("compartment", compartment);
    const secret = session.wallet.compartments.find((one) => one.compartment === compartment && one.epoch === epoch)?.secret;
    if (!secret) continue;
    const { custodians } = await session.state("epoch", compartment, epoch);
    const keys = await Promise.all(custodians.map(async (one) => (await session.state("identity", one)).encryption_key));
    const key = { chain_id: session.chainId, compartment, epoch, commitments: commitmentsOf(secret) };
    const parcels = sealParcels(secret, key, keys);
    const nodes = await nodesOf(session, custodians);
    const handed = await Promise.all(custodians.map((one, i) => deposited(nodes.get(one), parcels[i])));
    const count = handed.filter(Boolean).length;
    const needed = secret.coefficients.length;
    if (count < needed) short.push(`${count} of the ${needed} custodians that compartment ${compartment} takes`);
  }
  require(short.length === 0, "rpc.unreachable", short[0]);
}

// A node may still be a block behind, or have started a moment ago.
async function deposited(node, parcel) {
  for (let attempt = 1; ; attempt++) {
    try {
      await node.call("custodian.deposit", { parcel: toBase64(parcel) });
      return true;
    } catch (error) {
      if (["institutions.unreached", "rpc.unreachable", "rpc.timeout"].includes(error.code)) return false;
      const isBehind = ["vault.behind", "records.unknown_compartment", "custodian.not_ours"].includes(error.code);
      if (!isBehind || attempt === ATTEMPTS) throw error;
    }
    await pause(PAUSE_MS);
  }
}
