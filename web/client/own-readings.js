// Who read what an institution recorded itself: its practitioners do so without asking the ledger, and its node logs each
// reading, signed by the reader. The ledger has a commitment to the log (docs/concepts/accounting.md).

import { compare, fromHex, packed, toHex } from "../msgpack.js";
import { fromBase64 } from "./base64.js";
import { decode, encode } from "./codec.js";
import { foundersOf } from "./enrolment.js";
import { tagged } from "./hash.js";
import { allMembers, nodesOf } from "./institutions.js";
import { Refused, require } from "./refused.js";
import { sodium } from "./sodium.js";

/** So long the ledger's commitment to a reading may take. */
const COMMITTED_WITHIN_MS = 60 * 60 * 1000;

/**
 * For each institution of the network, who read its own records of the patient, oldest first; or why that is not
 * known. `committedMs` is when the ledger made a line unchangeable, null while it has not; `isLate` says that it should have.
 * @param {import("./session.js").Session} session
 * @returns {Promise<{institution: string, lines: any[], refusal?: Refused}[]>}
 */
export async function ownReadings(session) {
  const { clock, validators } = await session.rpc.call("node.status");
  // The network's time: that of a phone may be wrong by more than a node lets pass.
  const aheadMs = (clock?.time_ms ?? Date.now()) - Date.now();
  const institutions = new Set([...foundersOf(session.founding), ...await allMembers(session, validators)]);
  const nodes = await nodesOf(session, institutions);
  return Promise.all([...nodes].map(async ([institution, node]) => {
    try {
      return { institution, lines: await linesOf(session, node, institution, aheadMs) };
    } catch (refusal) {
      if (!(refusal instanceof Refused)) throw refusal;
      return { institution, lines: [], refusal };
    }
  }));
}

async function linesOf(session, node, institution, aheadMs) {
  const found = [];
  for (;;) {
    const askedMs = Date.now() + aheadMs;
    const signed = packed([...[session.chainId, institution, session.identity].map(fromHex), BigInt(askedMs)]);
    const signature = toHex(session.wallet.sign(tagged("consilium/own-readings-look/1", signed)));
    const { lines } = await node.call("readings.lines", { patient: session.identity, key: session.wallet.signingKey,
      asked_ms: askedMs, signature, after: found.length });
    if (!lines.length) return found;
    for (const line of lines) found.push(await verified(session, institution, fromBase64(line), found.length + 1, askedMs));
  }
}

async function verified(session, institution, raw, number, nowMs) {
  const proved = decode("ProvedReading", raw);
  const { logged } = proved;
  const { entry } = logged;
  const own = entry.institution === institution && entry.patient === session.identity && entry.number === number;
  require(own, "accounting.broken", `reading ${number} is missing, or another's`);
  const hash = tagged("consilium/own-reading/1", encode("OwnReading", entry));
  await checkSigned(session, institution, logged.institution_key, hash, logged.signature, number);
  await checkSigned(session, entry.reader, entry.reader_key, requestDigest(session.chainId, entry), entry.signature, number);
  const committedMs = await committedAt(session, proved, hash, number);
  return { number, reader: entry.reader, purpose: entry.purpose, records: entry.records, readMs: entry.read_ms, committedMs,
    isLate: (committedMs ?? nowMs) > entry.read_ms + COMMITTED_WITHIN_MS, proof: toHex(raw) };
}

/** Verify a log entry with this hash against the ledger's commitment. Return the commitment's time, or null if there is none yet. */
export async function committedAt(session, { logged: { entry }, batch, proof }, hash, number) {
  const commitment = batch === null ? null : await session.state("reading_batch", entry.institution, batch);
  if (commitment) {
    const isThere = proof && proof.index === entry.sequence - commitment.first && proof.size === commitment.count &&
      compare(rootOf(hash, proof), fromHex(commitment.root)) === 0;
    require(isThere, "accounting.broken", `reading ${number} is not what the ledger has a commitment to`);
  }
  return commitment?.committed_ms ?? null;
}

function requestDigest(chainId, { institution, patient, reader, purpose, records, read_ms: readMs, ephemeral }) {
  const who = [chainId, institution, patient, reader].map(fromHex);
  return tagged("consilium/own-reading-request/1", packed([...who, purpose, records.map(fromHex), BigInt(readMs), fromHex(ephemeral)]));
}

export async function checkSigned(session, who, key, digest, signature, number) {
  const good = (await session.state("key", key))?.identity === who &&
    sodium.crypto_sign_verify_detached(fromHex(signature), digest, fromHex(key));
  require(good, "accounting.broken", `reading ${number} is not signed by ${who}`);
}

// RFC 9162, section 2.1.3.2.
function rootOf(leaf, { index, size, path }) {
  const hash = (...parts) => sodium.crypto_hash_sha256(Uint8Array.from(parts.flatMap((part) => [...part])));
  let [running, at, last] = [hash([0], leaf), index, size - 1];
  for (const sibling of path.map(fromHex)) {
    require(last > 0, "accounting.broken", "a path is too long");
    if (at % 2 === 1 || at === last) {
      running = hash([1], sibling, running);
      while (at % 2 === 0 && at > 0) [at, last] = [at / 2, Math.floor(last / 2)];
    } else {
      running = hash([1], running, sibling);
    }
    [at, last] = [Math.floor(at / 2), Math.floor(last / 2)];
  }
  require(last === 0, "accounting.broken", "a path is too short");
  return running;
}
