// Runs the JavaScript client on what a test hands over: {"do": name, ...} on standard input, the answer as JSON on standard
// output. Bytes are hexadecimal. A refusal is {"refused": code}.
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";

const client = (name) => import(new URL(`../../web/client/${name}.js`, import.meta.url));
const { fromHex, toHex } = await import("../../web/msgpack.js");
const { Wallet } = await client("wallet");
const { decode, operation } = await client("codec");
const { operations } = await client("shapes");

const sessionOf = async ({ nodes, genesis, file, passphrase }) => {
  const { Session } = await client("session");
  return Session.open({ nodes, genesis, wallet: await Wallet.opened(fromHex(file), passphrase) });
};
const CHEAP = { passes: 1, memoryBytes: 8192 };
const toldOf = async (wallet) => ({ identity: wallet.identity, label: wallet.label, role: wallet.role,
  encryption_public: wallet.encryptionKey, signing: wallet.signingKey, point: wallet.authorPoint,
  compartments: wallet.compartments.length, words: await wallet.words() });

const acts = {
  // What each call comes to, with the same nodes.
  async calls({ nodes, methods, timeout_ms }) {
    const { Rpc } = await client("rpc");
    const rpc = new Rpc(nodes, { timeoutMs: timeout_ms });
    const found = [];
    for (const method of methods) found.push(await rpc.call(method).catch((error) => error.code ?? String(error)));
    return found;
  },
  async gathered({ nodes, methods }) {
    const { Rpc } = await client("rpc");
    const rpc = new Rpc(nodes);
    return Promise.all(methods.map((method) => rpc.gathered(method, {}).catch((error) => error.code)));
  },
  async statuses({ nodes }) {
    const { Rpc } = await client("rpc");
    const rpc = new Rpc(nodes);
    return [...await Promise.all([rpc.call("node.status"), rpc.call("node.status")]), await rpc.call("node.status")];
  },
  async follow({ nodes, count }) {
    const [{ Rpc }, { follow }] = [await client("rpc"), await client("events")];
    const found = [];
    for await (const one of follow(new Rpc(nodes))) if (found.push(one.cursor) === count) return found;
  },
  async records({ nodes, patient, compartments }) {
    const [{ Rpc }, { chartOf, recordsOf }] = [await client("rpc"), await client("chart")];
    const session = { rpc: new Rpc(nodes), identity: patient };
    return { standing: await recordsOf(session, patient, compartments), all: (await chartOf(session)).map((one) => one.record) };
  },
  // Each body read and written again.
  async bodies({ cases }) {
    return cases.map(([name, body]) => toHex(operation(name, decode(operations[name][0], fromHex(body))).body));
  },
  async refused_bodies({ cases }) {
    return cases.map(([name, body]) => {
      try {
        return toHex(operation(name, body).body);
      } catch (error) {
        return `${error.code}: ${error.detail}`;
      }
    });
  },
  async make({ label, passphrase }) {
    const wallet = await Wallet.create(label, "patient");
    return { ...(await toldOf(wallet)), file: toHex(await wallet.sealed(passphrase, CHEAP)) };
  },
  async open({ file, passphrase }) {
    const wallet = await Wallet.opened(fromHex(file), passphrase);
    return { ...(await toldOf(wallet)), file: toHex(await wallet.sealed(passphrase, CHEAP)) };
  },
  async restore({ words }) {
    return toldOf(await Wallet.fromWords(words));
  },
  async sign({ file, passphrase, chain_id, nonce, valid_until, bodies }) {
    const { signTransaction } = await client("transaction");
    const wallet = await Wallet.opened(fromHex(file), passphrase);
    const signed = signTransaction(wallet, { chainId: chain_id, nonce, validUntil: valid_until,
      operations: bodies.map(([name, body]) => ({ name, body: fromHex(body) })) });
    return { id: signed.id, bytes: toHex(signed.bytes) };
  },
  async combine({ choices }) {
    const { combine } = await client("sharing");
    await (await client("sodium")).loadSodium();
    return choices.map((parts) => toHex(combine(new Map(parts.map(([index, point]) => [index, fromHex(point)])))));
  },
  // Sealed records of a golden file, with each choice of custodians.
  async unseal_each({ envelopes, ...fields }) {
    return (await Promise.all(envelopes.map((envelope) => this.unseal({ envelope, ...fields }).catch((error) => error.code)))).flat();
  },
  async unseal({ envelope, context, commitments, anchor, choices }) {
    const { anchoring, contextDigest, headOf, headerOf, recordKey, streamBinding } = await client("sealing");
    const { StreamOpening } = await client("stream");
    await (await client("sodium")).loadSodium();
    const [sealed, digest] = [fromHex(envelope), contextDigest(decode("Context", fromHex(context)))];
    const { head, bytes, size } = headOf(sealed);
    return choices.map((partials) => {
      try {
        const key = recordKey(head, digest, commitments, partials.map((one) => decode("Partial", fromHex(one))));
        const header = headerOf(head, digest, key);
        const anchored = anchoring(head, digest, anchor);
        const stream = new StreamOpening(key, streamBinding(bytes, digest), header.payload_bytes, anchored.update);
        const payload = stream.take(sealed.subarray(size));
        stream.finish();
        anchored.finish();
        return { payload: toHex(payload), type: header.fields.resource_type };
      } catch (error) {
        return error.code ?? String(error);
      }
    });
  },
  // A patient's links, by these events and this state, where no node has their letters.
  async links({ patient, told, state, now_ms }) {
    const [{ invitations }, { Refused }, { loadSodium }] = await Promise.all(["guests", "refused", "sodium"].map(client));
    await loadSodium();
    const call = async (method) => {
      if (method !== "events.list") throw new Refused("letters.unknown");
      return { events: told, next: "0.0", more: false };
    };
    const at = async (...key) => ({ value: state[key.join(" ")] ?? null, timeMs: now_ms });
    return invitations({ identity: patient, rpc: { call }, stateAt: at, state: async (...key) => (await at(...key)).value });
  },
  // A letter as another client sealed it, and one sealed here.
  async guest_letter({ token, passcode, letter, patient_secret }) {
    const [guests, { letterDigest }, { openSealed }, { loadSodium }] =
      await Promise.all(["guest-letters", "letters", "boxes", "sodium"].map(client));
    await loadSodium();
    const { sodium } = await client("sodium");
    const privateKey = fromHex(patient_secret);
    const publicKey = sodium.crypto_scalarmult_base(privateKey);
    const secret = guests.secretIn(token);
    const [{ signingKey: door, place }, answer] = [guests.doorOf(secret), guests.answerOf(secret, passcode)];
    const own = guests.ownHalf(fromHex(letter), { unseal: (sealed) => openSealed({ publicKey, privateKey }, sealed) });
    const shared = guests.sharedHalf(fromHex(letter), secret, answer);
    return { door, place, answer: toHex(answer), digest: letterDigest(fromHex(letter)), shared,
      own: { ...own, secret: guests.tokenOf(own.secret) }, again: toHex(guests.sealLetter(own, shared, toHex(publicKey))) };
  },
  // What opening a link comes to where the node refuses its letter.
  async refused_link({ token, code }) {
    const [{ openLink }, { Refused }] = await Promise.all(["guests", "refused"].map(client));
    const call = async (method) => {
      if (method === "letters.fetch") throw new Refused(code);
      return {};
    };
    return openLink({ chainId: "00".repeat(32), rpc: { call }, state: async () => ({ sealed: "00".repeat(32) }) }, token);
  },
  async enrolment({ file, passphrase, chain_id, institution }) {
    const { enrolment } = await client("enrolment");
    return enrolment(await Wallet.opened(fromHex(file), passphrase), chain_id, institution);
  },
  async join({ custodian, ...where }) {
    const { openCompartments } = await client("enrolment");
    let file;
    const save = async (wallet) => (file = toHex(await wallet.sealed(where.passphrase, CHEAP)));
    await openCompartments(await sessionOf(where), { custodian, save });
    return { file };
  },
  async grant({ grantee, purposes, ...where }) {
    const { consents, grant } = await client("consents");
    const session = await sessionOf(where);
    const consent = await grant(session, { grantee, purposes, until: 4e12 });
    return { consent, standing: (await consents(session)).map((one) => [one.consent, one.standing]) };
  },
  async revoke({ consent, ...where }) {
    const { consents, revoke } = await client("consents");
    const session = await sessionOf(where);
    await revoke(session, consent);
    return (await consents(session)).map((one) => [one.consent, one.standing]);
  },
  async log(where) {
    const { accessLog } = await client("access-log");
    return accessLog(await sessionOf(where));
  },
  async chart(where) {
    const { read, recordsOf } = await client("reading");
    const session = await sessionOf(where);
    const found = { payloads: [], withheld: [] };
    for await (const { opened, withheld } of read(session, await recordsOf(session))) {
      found.payloads.push(...opened.map((one) => toHex(one.payload)));
      found.withheld.push(...withheld.map((one) => one.refusal.code));
    }
    return found;
  },
  // As the portal reads it; and what the last request left on the ledger.
  async whole_chart(where) {
    const [{ readChart }, { chartOf, standing }] = [await client("chart-reading"), await client("chart")];
    const session = await sessionOf(where);
    const [lines, payloads, asked] = [await chartOf(session), [], []];
    const act = session.act.bind(session);
    session.act = (name, body) => act(name, asked.push(body) && body);
    const told = ({ opened, withheld }) => {
      payloads.push(...opened.map((one) => toHex(one.payload)));
      if (withheld.length) throw withheld[0].refusal;
    };
    const [state, provedRecords] = [session.state.bind(session), new Set()];
    session.state = (name, ...parts) => {
      if (name === "record") provedRecords.add(parts[0]);
      return state(name, ...parts);
    };
    await readChart(session, lines, standing(lines), { told });
    return { payloads, record_proofs: provedRecords.size, named: asked.map((one) => one.records?.length ?? 0) };
  },
  async own_readings(where) {
    const { ownReadings } = await client("own-readings");
    return ownReadings(await sessionOf(where));
  },
  // The patient on another device, with the words alone: what is told while a consent comes and goes.
  async elsewhere({ words, grantee, ...where }) {
    const { Session } = await client("session");
    const { notices } = await client("notices");
    const { grant, revoke } = await client("consents");
    const session = await Session.restore({ ...where, words });
    const { height } = await session.rpc.call("node.status");
    const heard = (async () => {
      const found = [];
      for await (const notice of notices(session, { after: `${height}.0` })) if (found.push(notice.kind) === 2) return found;
    })();
    await revoke(session, await grant(session, { grantee, purposes: ["TREAT"] }));
    return { identity: session.identity, heard: await heard };
  },
  async stream({ record, ...where }) {
    const { stream } = await client("reading");
    const [file, hash] = [await stream(await sessionOf(where), record), createHash("sha256")];
    for await (const piece of file.pieces) hash.update(piece);
    return { bytes: file.bytes, sha256: hash.digest("hex") };
  },
  async payloads({ records, ...where }) {
    const { fetchRecords, request } = await client("reading");
    const session = await sessionOf(where);
    const { opened } = await fetchRecords(session, await request(session, { records }));
    return opened.map((one) => Buffer.from(one.payload).toString());
  },
  async erase({ records, ...where }) {
    return (await client("erasure")).erase(await sessionOf(where), { records });
  },
  async erasedKeys({ erasure, ...where }) {
    const { readGenesis } = await import(new URL("../../web/receipt.js", import.meta.url));
    const [{ erasureCertificate }, { verifyCertificate }] = [await client("erasure"), await client("erasure-certificate")];
    const session = await sessionOf(where);
    return (await verifyCertificate(await erasureCertificate(session, erasure), await readGenesis(where.genesis))).keys;
  },
  async prefer({ changes, ...where }) {
    const { preferences, setPreferences } = await client("preferences");
    const session = await sessionOf(where);
    return [await preferences(session), await setPreferences(session, changes), await preferences(session)];
  },
};

const asked = JSON.parse(readFileSync(0, "utf8"));
if (asked.now_ms) {
  const [now, ahead] = [Date.now, asked.now_ms - Date.now()];
  Date.now = () => now() + ahead;
}
let answer;
try {
  answer = await acts[asked.do](asked);
} catch (error) {
  if (!error.code) throw error;
  answer = { refused: error.code };
}
process.stdout.write(JSON.stringify(answer), () => process.exit(0));
