// Breaking the glass from two devices (client/acts/emergency.py): the first person begins and hands it in, the second signs
// what they see. Each uses the key that their licence is bound to, and it never leaves their device.
//
//   const draft = await drafted(session, patient, "danger-to-life");      // the first, who is `session.identity`
//   const second = await countersigned(session, draft, kim);              // the second, with their own wallet
//   await declare(session.as(lee), draft, second);                        // the first, with theirs

import { fromHex, packed, toHex } from "../msgpack.js";
import { decode, encode } from "./codec.js";
import { pastEvents } from "./events.js";
import { tagged } from "./hash.js";
import { Refused, require } from "./refused.js";
import { newId } from "./session.js";

/** HL7's break the glass: what is then read, is asked for with this purpose. */
export const PURPOSE = "BTG";
export const REASONS = ["danger-to-life", "cannot-be-asked", "danger-to-others"];
const OPERATION = "emergency.declare";
const HOUR_MS = 3_600_000;

/**
 * A declaration by `sender` that waits for the second person, in hexadecimal, as the ledger writes it.
 * @typedef {{sender: string, body: string, other_bodies?: string[]}} Draft
 * @typedef {{credential: string, identity: string, key: string, signature: string, other_signatures?: string[]}} Second
 */

/**
 * The licence that is bound to a key of somebody's and lasts longest; without a key, to any.
 * @param {import("./session.js").Session} session @param {string} subject @param {string | null} [key] @returns {Promise<string>}
 */
export async function licenceOf(session, subject, key = null) {
  let [found, lasts, ended] = ["", 0, false];
  for await (const { data } of pastEvents(session.rpc, { kinds: ["credential.issued"], subject })) {
    if (data?.subject !== subject || data.kind !== "licence" || !data.holder || (key && data.holder !== key)) continue;
    const { value, timeMs } = await session.stateAt("credential", data.credential);
    const stands = value && value.revoked_ms === null && timeMs < value.not_after;
    ended ||= !stands;
    if (stands && value.not_after > lasts) [found, lasts] = [data.credential, value.not_after];
  }
  if (!found) throw new Refused(ended ? "credential.expired" : "credential.unknown", subject);
  return found;
}

/**
 * What the first person begins: an hour, or as long as the network lets an emergency last.
 * @param {import("./session.js").Session} session @param {string} patient @param {string} reason
 * @param {string[]} [otherAccounts] The same patient's accounts at other providers. @returns {Promise<Draft>}
 */
export async function drafted(session, patient, reason, otherAccounts = []) {
  const [credential, settled] = await Promise.all([licenceOf(session, session.identity), session.stateAt("settings")]);
  const longest = Number(settled.value?.glass_ms_max ?? HOUR_MS);
  const body = { glass: newId(), patient, reason, credential, not_after: settled.timeMs + Math.min(HOUR_MS, longest),
    second_credential: null, second: null };
  const others = otherAccounts.map((account) => toHex(encode("Declare", { ...body, glass: newId(), patient: account })));
  return { sender: session.identity, body: toHex(encode("Declare", body)), ...(others.length ? { other_bodies: others } : {}) };
}

/**
 * Until when an emergency of the session's own person opens this patient's chart; 0 where none does.
 * @param {import("./session.js").Session} session @param {string} patient @returns {Promise<number>}
 */
export async function openUntil(session, patient) {
  const { value, timeMs } = await session.stateAt("glasses_of", patient, session.identity);
  const found = await Promise.all((value?.glasses ?? []).map((one) => session.state("glass", one)));
  return Math.max(0, ...found.map((one) => Number(one?.not_after ?? 0)).filter((until) => until > timeMs));
}

/** What a draft says. @param {Draft} draft */
export const declared = ({ body }) => decode("Declare", fromHex(body));

/**
 * The second person's signature.
 * @param {import("./session.js").Session} session @param {Draft} draft @param {import("./wallet.js").Wallet} wallet @returns {Promise<Second>}
 */
export async function countersigned(session, draft, wallet) {
  require(wallet.identity !== draft.sender, "attestation.not_independent", "the same person");
  const credential = await licenceOf(session, wallet.identity, wallet.signingKey);
  const [signature, ...others] = [draft.body, ...(draft.other_bodies ?? [])].map((hex) => {
    const body = encode("Declare", { ...declared({ ...draft, body: hex }), second_credential: credential, second: null });
    return toHex(wallet.sign(tagged("consilium/attestation/1", packed([fromHex(session.chainId), fromHex(draft.sender), OPERATION, body]))));
  });
  return { credential, identity: wallet.identity, key: wallet.signingKey, signature, ...(others.length ? { other_signatures: others } : {}) };
}

/**
 * Whether the first person may sign a draft with this key, before they wait for the second. Refuses where not.
 * @param {import("./session.js").Session} session @param {Draft} draft @param {import("./wallet.js").Wallet} wallet
 */
export async function requireOwn(session, draft, wallet) {
  require(wallet.identity === draft.sender, "attestation.wrong_draft", "somebody else began it");
  const licence = await session.state("credential", declared(draft).credential);
  require(licence?.holder === wallet.signingKey, "credential.key_not_bound", wallet.signingKey);
}

/**
 * Break the glass: the first person hands it in, in a session of their own wallet.
 * @param {import("./session.js").Session} session @param {Draft} draft @param {Second} second
 */
export async function declare(session, draft, { credential, identity, key, signature, other_signatures: otherSignatures = [] }) {
  const submit = (/** @type {string} */ body, /** @type {string} */ signed) =>
    session.act(OPERATION, { ...declared({ ...draft, body }), second_credential: credential, second: { identity, key, signature: signed } });
  // The first account comes last, because the page that waits for it then checks the others and names any that failed.
  await Promise.allSettled((draft.other_bodies ?? []).map((body, at) => submit(body, otherSignatures[at])));
  return submit(draft.body, signature);
}
