// Reading records: the ledger decides, custodians release their parts, and what comes out here is what the author sealed, or
// a refusal with its reason. A patient reads everything of their own.

import { fromHex, join, toHex } from "../msgpack.js";
import { partyOf } from "./identities.ts";
import { tagged } from "./hash.js";
import { nodesElsewhere } from "./institutions.js";
import { part } from "./pieces.js";
import { Refused, require } from "./refused.js";
import { BEHIND_ATTEMPTS, fetchRelease, openPartials } from "./releases.ts";
import { retryWhileBehind } from "./retry.ts";
import { pause } from "./rpc.js";
import { BEGINNING_BYTES, anchoring, contextDigest, headOf, headerOf, recordKey, streamBinding } from "./sealing.js";
import { decryptUnlocked, unlockSegment } from "./segments.ts";
import { sodium } from "./sodium.js";
import { HEADER_BYTES, StreamOpening } from "./stream.js";

/** Records that one request asks for. */
const RECORDS_MAX = 256;
const AT_ONCE = 64;
/** From this many records, saving the custodians' time is worth the risk of another round trip. */
const MANY_RECORDS = 32;
const SPARE_AFTER_MS = 2_000;
/** A slow connection may still be receiving the envelopes from the session's node, and a spare custodian would send them again. */
const OWN_ANSWER_MS_MAX = 15_000;
const ATTEMPTS = 5;
const PAUSE_MS = 500;
const RESHARED_MS = 10_000;
const RESHARING_CODES = /^(sealing\.|custodian\.(no_|not_ours|incomplete)|vault\.unknown)/;
const BYSTANDER_CODES = ["custodian.not_ours", "custodian.disabled"];
/** With this code custodians name what does not come whole. */
export const LARGE = "vault.oversized";

export { recordsOf } from "./chart.js";

/**
 * Ask the ledger for records. A denial is an answer: see `decision.verdicts`.
 * @param {import("./session.js").Session} session @param {{records?: string[], compartments?: string[]}} what up to 256 records, or
 *   whole compartments @param {string} [purpose]
 */
export async function request(session, { records = null, compartments = null }, purpose = "PATRQT") {
  const pair = sodium.crypto_box_keypair();
  const body = { records, compartments, purpose, ephemeral: toHex(pair.publicKey) };
  const { id, results: [decision] } = await session.act("access.request", body);
  return { transaction: id, decision, pair };
}

/**
 * Read records, a part at a time: `opened` has each record's `payload`, `header` and `author`; `withheld` the others, each
 * with its `refusal`. One with the code LARGE is read with `stream`. `progress` is told how many are open.
 * @param {import("./session.js").Session} session @param {string[]} records @param {string} [purpose]
 * With `withEvidence`, each record also has the `evidence` that an export needs: its data key and its envelope's head.
 * @param {{progress?: (count: number) => void, withEvidence?: boolean}} [options]
 */
export async function* read(session, records, purpose = "PATRQT", { progress = () => {}, withEvidence = false } = {}) {
  let before = 0;
  for (let at = 0; at < records.length; at += RECORDS_MAX) {
    const asked = await request(session, { records: records.slice(at, at + RECORDS_MAX) }, purpose);
    const part = await fetchRecords(session, { ...asked, withEvidence }, (count) => progress(before + count));
    before += part.opened.length;
    yield { asked, ...part };
  }
}

/**
 * Fetch and open what a decision allows, from the session's nodes, and by way of them from the other custodians. Who is silent
 * is not waited for, and who lies does no harm, while others are enough.
 *
 * `asked.segmentIds` may map a record to the first record of its segment. That hint saves state proofs, and is verified.
 */
export async function fetchRecords(session, asked, progress = (count) => {}) {
  for (let attempt = 1; ; attempt++) {
    const found = await fetchOnce(session, asked, progress);
    if (attempt === ATTEMPTS || !(await metResharing(session, asked, found.withheld))) return found;
    await pause(PAUSE_MS);
  }
}

async function metResharing(session, { decision }, withheld) {
  const known = new Known(session);
  for (const { record } of withheld.filter(({ refusal }) => RESHARING_CODES.test(refusal.code))) {
    const entry = await known.state("record", record);
    const history = entry && (await known.state("sharing", entry.compartment, entry.epoch));
    if (history && history.shared_ms > decision.time_ms - RESHARED_MS) return true;
  }
  return false;
}

async function fetchOnce(session, asked, progress) {
  const verdicts = asked.decision.verdicts.map((one) => ({ ...one, records: one.records ?? [] }));
  const denied = verdicts.filter((one) => !one.allow).flatMap((one) =>
    one.records.map((record) => ({ record, refusal: new Refused("access.not_allowed", one.basis) })));
  const allowed = verdicts.filter((one) => one.allow).flatMap((one) => one.records);
  if (!allowed.length) return { opened: [], withheld: denied };
  const signature = releaseSignature(session, asked);
  const known = new Known(session);
  const unanswered = new Refused("custodian.incomplete", "no custodian released the record");
  const found = new Map(allowed.map((record) => [record, { record, refusal: unanswered }]));
  const isSettled = ({ refusal }) => !refusal || refusal.code === LARGE;

  // A large read first asks only as many custodians as it needs, accepts segments, and waives proofs and second copies of envelopes.
  async function collect(isSparing) {
    const ask = (node, envelopes = true) => fetchRelease(node, asked, signature, isSparing ? { proofs: false, segments: true, envelopes } : {});
    const own = session.rpc.each.map((node) => ask(node));
    const spares = new Spares();
    const others = custodiansElsewhere(known, asked, allowed).then(({ needed, spare, envelopeSources }) => {
      const first = (isSparing ? needed : [...needed, ...spare]).map((node) => ask(node, envelopeSources.has(node.id)));
      return [...first, spares.after(own, first, () => (isSparing ? spare.map((node) => ask(node)) : []))];
    });
    try {
      for await (const answers of asTheyCome([...own, others])) {
        const [missing, answerCount] = [[...found.values()].filter((one) => !isSettled(one)), answers.length];
        for (let at = 0; at < missing.length; at += AT_ONCE) {
          const part = missing.slice(at, at + AT_ONCE);
          for (const one of await Promise.all(part.map(({ record }) => opened(known, asked, record, answers, isSparing)))) found.set(one.record, one);
          progress([...found.values()].filter((one) => !one.refusal).length);
        }
        if ([...found.values()].every(isSettled) || (isSparing && needsProofs())) break;
        spares.insufficient(answerCount);
      }
    } finally {
      spares.cancel();
    }
  }

  // Without proofs, a reader cannot tell which custodian has sent a false part.
  const needsProofs = () => [...found.values()].some(({ refusal }) => refusal?.code === "sealing.bad_partial");
  const isLarge = allowed.length >= MANY_RECORDS;
  await collect(isLarge);
  if (isLarge && needsProofs()) await collect(false);
  const all = [...found.values()];
  return { opened: all.filter((one) => !one.refusal), withheld: [...all.filter((one) => one.refusal), ...denied] };
}

/** Decides when to ask the spare custodians: if the first ones are slow, or if all their answers are not enough. */
class Spares {
  /** @type {PromiseWithResolvers<void>} */
  #decision = Promise.withResolvers();
  #timer;
  #answerCount = Infinity;
  #insufficientCount = 0;
  #isCancelled = false;

  /** Returns the requests that `ask` makes once the `own` and `remote` requests have proved too slow or too few. */
  async after(own, remote, ask) {
    const decideAfter = (delayMs) => {
      clearTimeout(this.#timer);
      if (!this.#isCancelled) this.#timer = setTimeout(this.#decision.resolve, delayMs);
    };
    decideAfter(OWN_ANSWER_MS_MAX);
    Promise.race(own.map((request) => request.catch(() => {}))).then(() => this.#answerCount === Infinity && decideAfter(SPARE_AFTER_MS));
    Promise.allSettled([...own, ...remote]).then((results) => {
      clearTimeout(this.#timer);
      this.#answerCount = results.filter(({ status }) => status === "fulfilled").length;
      this.insufficient(this.#insufficientCount);
    });
    await this.#decision.promise;
    return this.#isCancelled ? [] : ask();
  }

  /** Notes that this many answers did not open every record. */
  insufficient(answerCount) {
    this.#insufficientCount = answerCount;
    if (answerCount >= this.#answerCount) this.#decision.resolve();
  }

  cancel() {
    this.#isCancelled = true;
    clearTimeout(this.#timer);
    this.#decision.resolve();
  }
}

// All answers so far, each time that another came. A list is no answer, but more to wait for. If nobody answers, it throws the
// first refusal, preferring one from a node that keeps the records.
async function* asTheyCome(asking) {
  const [answers, refusals, left] = [[], [], new Set()];
  const wait = (one) => {
    const settled = one.then((answer) => {
      // This cannot wait for the loop below, which stands still while the caller is busy and never resumes once it has enough.
      // A request that failed in the meantime would be an unhandled rejection, on which Node.js ends the process.
      if (!Array.isArray(answer)) return { settled, answer };
      answer.forEach(wait);
      return { settled };
    }, (refusal) => ({ settled, refusal }));
    left.add(settled);
  };
  asking.forEach(wait);
  while (left.size) {
    const { settled, answer, refusal } = await Promise.race(left);
    left.delete(settled);
    if (refusal) refusals.push(refusal);
    if (!answer) continue;
    answers.push(answer);
    yield answers;
  }
  if (!answers.length) throw refusals.find(({ code }) => !BYSTANDER_CODES.includes(code)) ?? refusals[0];
}

// The records' custodians that are not among the session's nodes: those that are `needed` to reach every threshold, and the `spare` ones.
// The `envelopeSources` must send envelopes, because they hold records that the session's nodes do not.
async function custodiansElsewhere(known, asked, records) {
  const found = await Promise.allSettled(records.map(async (id) => known.permitted(asked, id, await known.segment(id, asked.segmentIds?.get(id)))));
  const entries = found.flatMap((one) => (one.status === "fulfilled" ? [one.value] : []));
  const thresholds = new Map(entries.map(({ custodians, commitments }) => [custodians, commitments.length]));
  const nodes = await nodesElsewhere(known.session, new Set([...thresholds.keys()].flat()));
  const spareIds = new Set(nodes.map(({ id }) => id));
  const [remoteIds, envelopeSources] = [new Set(spareIds), new Set()];
  for (const [custodians, threshold] of thresholds) {
    const unasked = custodians.filter((id) => spareIds.has(id));
    const missingCount = threshold - (custodians.length - unasked.length);
    for (const id of unasked.slice(0, Math.max(0, missingCount))) spareIds.delete(id);
    if (custodians.every((id) => remoteIds.has(id))) envelopeSources.add(custodians.find((id) => !spareIds.has(id)));
  }
  return { needed: nodes.filter(({ id }) => !spareIds.has(id)), spare: nodes.filter(({ id }) => spareIds.has(id)), envelopeSources };
}

// The record, or why it does not open: it keeps no other back.
async function opened(known, asked, record, answers, isSparing) {
  try {
    return await openRecord(known, asked, record, answers, isSparing);
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    return { record, refusal: error };
  }
}

/**
 * A record of any length, in pieces: `for await (const piece of file.pieces)`. They are provisional until the loop ends
 * without a refusal: only then was the last one held against the ledger.
 * @param {import("./session.js").Session} session @param {string} record @param {string} [purpose]
 * @returns {Promise<{header: any, author: string, bytes: number, evidence: any, pieces: AsyncGenerator<Uint8Array>}>}
 */
export async function stream(session, record, purpose = "PATRQT", asked = /** @type {any} */ (null)) {
  asked ??= await request(session, { records: [record] }, purpose);
  const known = new Known(session);
  const entry = await known.record(asked, record);
  const signature = releaseSignature(session, asked);
  const ask = (node) => beginning(node, asked, record, signature);
  const others = custodiansElsewhere(known, asked, [record]).then(({ needed, spare }) => [...needed, ...spare].map(ask));
  let problem = new Refused("sealing.too_few_partials", record);
  for await (const sources of asTheyCome([...session.rpc.each.map(ask), others])) {
    try {
      const { begun, first } = firstThatOpens(entry, sources);
      await known.checkAuthor(begun.header.key, entry.author);
      const download = { begun, first, nodes: sources.map((one) => one.node), asked, record, signature };
      return { header: begun.header.fields, author: entry.author, bytes: begun.header.payload_bytes, evidence: begun.evidence,
        pieces: piecesOfRecord(download) };
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      problem = error; // another custodian may know better
    }
  }
  throw problem;
}

// By the first beginning that is the record's: a custodian may show another.
function firstThatOpens(entry, sources) {
  let problem;
  for (const { bytes: first } of sources) {
    try {
      return { begun: begin(entry, first, sources.map((one) => one.partial)), first };
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      problem ??= error;
    }
  }
  throw problem;
}

// From whichever custodian gives it; the next one goes on where one fails, or sends what is not the record.
async function* piecesOfRecord({ begun, first, nodes, asked, record, signature }) {
  yield begun.take(first.subarray(begun.size));
  for (let [turn, failures] = [0, 0]; !begun.isWhole; turn++) {
    begun.cutOff();
    const before = begun.taken;
    let problem = new Refused("rpc.unreachable", "the envelope ended early");
    try {
      const { pieces } = await part(nodes[turn % nodes.length], asked, record, signature, begun.size + before);
      for await (const piece of pieces) yield begun.take(piece);
    } catch (error) {
      problem = error;
    }
    if (begun.isWhole) break;
    failures = begun.taken > before ? 1 : failures + 1;
    if (failures >= ATTEMPTS * nodes.length) throw problem;
    await pause(PAUSE_MS);
  }
  begun.cutOff(); // what a custodian sent behind the end
  begun.finish();
}

// A custodian's part of the key, and the first bytes of the envelope.
async function beginning(node, asked, record, signature) {
  const { sealed, pieces } = await retryWhileBehind(BEHIND_ATTEMPTS, () => part(node, asked, record, signature, 0, BEGINNING_BYTES));
  const [found] = openPartials(sealed, asked).partials;
  require(found?.record === record, "sealing.wrong_request", "a custodian names another record");
  const come = [];
  for await (const piece of pieces) come.push(piece);
  return { node, partial: found.partial, bytes: join(...come) };
}

const releaseSignature = ({ wallet, chainId }, { transaction }) =>
  toHex(wallet.sign(tagged("consilium/release-request/1", fromHex(chainId), fromHex(transaction), [0, 0])));

// What the ledger says, proved and asked once for a reading.
class Known {
  #found = new Map();
  #records = new Map();
  #recordsByVerdict;
  #unlocked = new Map();

  constructor(session) {
    this.session = session;
  }

  state(...place) {
    const name = place.join("/");
    if (!this.#found.has(name)) this.#found.set(name, this.session.state(...place));
    return this.#found.get(name);
  }

  // The record's entry, which one of the verdicts opens.
  record(asked, id) {
    if (!this.#records.has(id)) this.#records.set(id, this.#record(asked, id));
    return this.#records.get(id);
  }

  async #record(asked, id) {
    const entry = await this.permitted(asked, id, null);
    const { compartment, epoch, author } = entry;
    return { ...entry, context: contextDigest({ chain_id: this.session.chainId, record: id, compartment, epoch, author }) };
  }

  // Returns the segment that begins with `firstId`, or null unless the ledger proves that it contains the record.
  async segment(id, firstId) {
    if (!firstId) return null;
    const entries = Promise.all([this.state("segment", firstId), this.state("record", firstId)]);
    const [segment] = await entries.catch((error) => (error instanceof Refused ? [] : Promise.reject(error)));
    return segment?.records.includes(id) ? segment : null;
  }

  // Returns a segment's unlocked records, or null if the answers do not open it.
  unlocked(segment, entry, answers) {
    try {
      if (!this.#unlocked.has(segment)) this.#unlocked.set(segment, unlockSegment(this.session.chainId, segment, entry, answers));
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      this.#unlocked.set(segment, null);
    }
    return this.#unlocked.get(segment);
  }

  // Checks that a verdict opens the record, and returns its entry. With a segment, it returns the first record's entry, which
  // differs only in its position and hashes.
  async permitted({ decision }, id, segment) {
    const known = await this.state("record", segment?.records[0] ?? id);
    this.#recordsByVerdict ??= decision.verdicts.map(({ records }) => new Set(records));
    const opens = (one, index) => one.allow && this.#recordsByVerdict[index].has(id) && one.compartment === known?.compartment &&
      one.also.join() === known.also.join();
    const verdict = decision.verdicts.findIndex(opens);
    require(verdict >= 0, "access.not_allowed", `the decision does not open record ${id}`);
    const { commitments, custodians } = await this.state("epoch", known.compartment, known.epoch);
    return { ...known, verdict, commitments, custodians };
  }

  // That the key which signed a header speaks, or spoke, for the author: its own, or of its staff.
  async checkAuthor(key, author) {
    const entry = await this.state("key", key);
    const signer = entry && (await partyOf(this, entry.identity));
    const isStaff = signer?.kind === "practitioner" && signer.sponsor === author;
    // The ledger checked the representative who anchored a patient-supplied record, and the anchor covers the header.
    const isAuthorised = entry && (entry.identity === author || isStaff || (await partyOf(this, author))?.kind === "patient");
    require(isAuthorised, "sealing.bad_signature", "the key does not speak for the author");
  }
}

async function openRecord(known, asked, id, answers, isSparing) {
  const firstId = asked.segmentIds?.get(id) ?? answers.find(({ segments }) => segments.has(id))?.segments.get(id).records[0];
  const segment = await known.segment(id, firstId);
  const entry = await known.permitted(asked, id, segment);
  const threshold = entry.commitments.length;
  const partialCount = answers.filter(({ partials, segments }) => partials.has(id) || segments.has(id)).length;
  const isWhole = segment && answers.filter(({ segments }) => segments.has(id)).length >= threshold;
  const unlocked = isWhole && known.unlocked(segment, entry, answers)?.get(id);
  const decrypted = unlocked ? decryptInSegment(unlocked, asked) : partialCount >= threshold && decryptAlone(await known.record(asked, id), id, answers);
  if (!decrypted) {
    const said = answers.flatMap((one) => [one.withheld.get(id), one.withheld.get(entry.verdict)]).filter(Boolean);
    const large = said.find((one) => one.code === LARGE);
    require(large || !isSparing || partialCount < threshold, "sealing.bad_partial", "the custodians must release this record alone");
    return { record: id, refusal: large ?? said[0] ?? new Refused("sealing.too_few_partials", `${partialCount} of ${threshold}`) };
  }
  const { payload, header, evidence } = decrypted;
  await known.checkAuthor(header.key, entry.author);
  return { record: id, payload, header: header.fields, author: entry.author, recordedMs: entry.anchored_ms, ...(asked.withEvidence && { evidence }) };
}

function decryptInSegment(unlocked, { withEvidence }) {
  const { key, envelope: { bytes, stream: ciphertext } } = unlocked;
  return { ...decryptUnlocked(unlocked), evidence: withEvidence && { key, head: bytes.slice(0, bytes.length - ciphertext.length + HEADER_BYTES) } };
}

// Returns null if the answers lack the record's envelope, or enough of its own partial decryptions.
function decryptAlone(record, id, answers) {
  const partials = answers.map((one) => one.partials.get(id)).filter(Boolean);
  const envelope = answers.reduce((found, { envelopes }) => found ?? envelopes.withDigest(record.envelope), undefined);
  if (!envelope || partials.length < record.commitments.length) return null;
  const begun = begin(record, envelope, partials);
  const payload = begun.take(envelope.subarray(begun.size));
  begun.finish();
  return { payload, header: begun.header, evidence: begun.evidence };
}

// Opens an envelope whose first bytes are there.
function begin({ context, commitments, anchor }, beginning, partials) {
  const { head, bytes, size } = headOf(beginning);
  const key = recordKey(head, context, commitments, partials);
  const header = headerOf(head, context, key);
  const anchored = anchoring(head, context, anchor);
  const payload = new StreamOpening(key, streamBinding(bytes, context), header.payload_bytes, anchored.update);
  return {
    header,
    size,
    evidence: { key, head: beginning.slice(0, size + HEADER_BYTES) },
    take: (piece) => payload.take(piece),
    cutOff: () => payload.cutOff(),
    get taken() {
      return payload.taken;
    },
    get isWhole() {
      return payload.isWhole;
    },
    finish() {
      payload.finish();
      anchored.finish();
    },
  };
}
