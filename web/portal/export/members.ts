// Asks every member what its applications store or have disclosed about the patient, like
// client/operations/charts/patient_data.py.

import { fromBase64 } from "../../client/base64.js";
import { openSealed } from "../../client/boxes.js";
import { decode, encode } from "../../client/codec.js";
import { tagged } from "../../client/hash.js";
import { allMembers, nodesOf } from "../../client/institutions.js";
import { checkSigned, committedAt } from "../../client/own-readings.js";
import { Refused } from "../../client/refused.js";
import { pause } from "../../client/rpc.js";
import type { Session } from "../../client/session.js";
import { sodium } from "../../client/sodium.js";
import { Malformed, type Reader, fromHex, packed, toHex, whole } from "../../msgpack.js";
import type { Draft, Part } from "./draft.ts";

/** The error of a node that has no institution's wallet, and therefore no log and no database. */
export const NO_LOG = "readings.not_yours";
const NO_DIRECTORY = "patients.disabled";
const CATCH_UP_MS = 1_000;
const PAGES_MAX = 256;
const PAGE_BYTES_MAX = 16 * 1024 * 1024;
const PAGE_ITEMS_MAX = 65_535;

/** The session that asks, and the function that receives each member's error. */
type Asker = Pick<Draft, "session" | "omit">;

/** A disclosure that `institution` reports. `logged_ms` is null if it is not in that institution's signed log. */
export interface Disclosed {
  institution: string;
  disclosure: { application: string; reference: string; recipient: string; purpose: string };
  logged_ms: number | null;
  committed_ms: number | null;
  proof: string;
}

/** A search by national identifier. `institution` is the one that searched. */
export interface Lookup {
  time_ms: number;
  institution: string;
}

/** An institution's report that a staff member read the patient's data, or was refused. */
export interface NamedCare {
  kind: "booking" | "visit" | "admission" | "order" | "referral";
  start_ms: number;
}

export interface StaffRead {
  care?: NamedCare;
  time_ms: number;
  reader: string;
  role: string;
  role_title: string;
  purpose: string;
  source: string;
  is_refused: boolean;
  is_automated: boolean;
  /** What the reader stated in place of a treatment relationship. Earlier releases omit it. */
  reason?: string;
}

/** An institution's answer on whether one of its retention rules has kept any data of an erased patient. */
export interface RetainedData {
  institution: string;
  application: string;
  /** The id under which the erasure lists the rule among its holds. */
  rule: string;
  until_ms: number;
  has_data: boolean;
}

interface Member {
  institution: string;
  node: { call<T = { sealed: string; more: boolean }>(method: string, params: object): Promise<T> };
  /** The difference between the network's clock and this device's. */
  aheadMs: number;
}

/** Returns each item as JSON text, so that its numbers keep their digits. */
export const applicationData = (draft: Draft): Promise<string[]> =>
  collect(draft, "applications", async (member) => (await fetchItems(draft.session, member, "data")).map((raw) => itemOf(raw, member.institution)));

/** Returns the verified entries of every member's log of disclosures. */
export const disclosures = (draft: Asker): Promise<Disclosed[]> =>
  collect(draft, "disclosures", async (member) => verifyLog(draft.session, member.institution, await fetchItems(draft.session, member, "disclosures")));

/** Returns the reads of every member's staff. A representative passes the transaction that requested the access log. */
export const staffReads = (asker: Asker, patient: string, consultation?: string): Promise<StaffRead[]> =>
  collect(asker, "applications", async (member) => {
    const fetchReads = () => fetchItems(asker.session, member, "reads", { consultation }, patient);
    // The member's node may not have the block with the representative's request yet.
    const items = await fetchReads().catch((error) => (error.code === "accounting.unknown" ? pause(CATCH_UP_MS).then(fetchReads) : Promise.reject(error)));
    const reads: StaffRead[] = items.map((raw) => JSON.parse(itemOf(raw, member.institution)));
    if (!reads.every(isStaffRead)) throw new Refused("codec.malformed", "the list of reads is malformed");
    return reads;
  });

const isStaffRead = ({ reader, time_ms: timeMs, role, role_title: title, purpose, source, reason = "" }: StaffRead): boolean =>
  isLookup({ institution: reader, time_ms: timeMs }) && [role, title, purpose, source, reason].every((text) => typeof text === "string");

/** Returns what each member's retention rules have kept about an erased patient. Only the patient gets answers. */
export const retainedData = (asker: Asker, patient: string): Promise<RetainedData[]> =>
  collect(asker, "applications", async (member) => {
    const fetchEntries = () => fetchItems(asker.session, member, "retained", {}, patient);
    // The member's node may not have the block with the erasure yet.
    const items = await fetchEntries().catch((error) => (error.code === "erasure.unknown" ? pause(CATCH_UP_MS).then(fetchEntries) : Promise.reject(error)));
    const entries: RetainedData[] = items.map((raw) => JSON.parse(itemOf(raw, member.institution)));
    if (!entries.every(isRetainedData)) throw new Refused("codec.malformed", "the list of retained data is malformed");
    return entries;
  });

const isRetainedData = ({ application, rule, until_ms: untilMs, has_data: hasData }: RetainedData): boolean =>
  isLookup({ institution: rule, time_ms: untilMs }) && typeof application === "string" && typeof hasData === "boolean";

/** Another account that an institution's staff have merged with the patient's. */
export interface MergedAccount { institution: string; account: string; time_ms: number }

/** Returns the patient's merged accounts. `failed` receives each member that did not answer. An earlier release has no merges. */
export function mergedAccounts(session: Session, failed: (institution: string) => void = () => {}): Promise<MergedAccount[]> {
  const omit = (_part: Part, institution: string, error: unknown): void => {
    if ((error as { code?: string }).code !== "rpc.invalid_params") failed(institution);
  };
  return collect({ session, omit }, "applications", async (member) => {
    const merges: MergedAccount[] = (await fetchItems(session, member, "merges")).map((raw) => JSON.parse(itemOf(raw, member.institution)));
    if (!merges.every((one) => isLookup({ ...one, institution: one.account }))) throw new Refused("codec.malformed", "the list of merges is malformed");
    return merges;
  });
}

/** What the holder of the patient's account has stored about sharing (database/exchange/registrations.py). */
export interface SharingData {
  holder: string;
  /** Whether the holder has answered. If not, the lists are empty. */
  isComplete: boolean;
  /** The erasure with the id `end` withdraws the `record` that holds a link. */
  links: { provider: string; record: string; end: string; time_ms: number }[];
  /** The holder's newest search at each provider. */
  searches: { provider: string; time_ms: number }[];
  choices: { id: string; taken_by: string }[];
}

/** Asks only the institution that holds the account. */
export async function sharingData(session: Session): Promise<SharingData> {
  const [account, identity] = await Promise.all([session.state("account", session.identity), session.state("identity", session.identity)]);
  const data: SharingData = { holder: account?.manager ?? identity.sponsor, isComplete: true, links: [], searches: [], choices: [] };
  const items = await collect({ session, omit: () => (data.isComplete = false) }, "applications", async (member) =>
    (member.institution === data.holder ? await fetchItems(session, member, "data") : []).map((raw) => JSON.parse(itemOf(raw, member.institution))));
  const section = (name: string) => items.filter((item) => item.application === "sharing" && item.section === name && item.value).map((item) => item.value);
  const atProvider = (name: string) => section(name).filter((value) => isLookup({ institution: value.provider, time_ms: value.time_ms }));
  return { ...data, links: atProvider("links"), searches: atProvider("searches"), choices: section("choices") };
}

/** Returns every member's copy of a consent's encrypted conditions. The caller must check their digest. */
export const sealedConditions = (session: Session, consent: string): Promise<Uint8Array[]> =>
  collect({ session, omit: ignoreRefusal }, "consent", (member) => fetchItems(session, member, "conditions", { consent }));

/** Returns the text that the patient has deposited for an application, by institution. `failed` receives each member's error. */
export async function fetchDeposits(session: Session, application: string, failed: (error: unknown) => void): Promise<Map<string, string>> {
  return new Map(await collect({ session, omit: (_part, _subject, error) => failed(error) }, "applications", async (member) => {
    const items = (await fetchItems(session, member, "data")).map((raw) => JSON.parse(itemOf(raw, member.institution)));
    return items.filter((one) => one.application === application && one.section === "deposits")
      .map((one): [string, string] => [member.institution, String(one.value?.text)]);
  }));
}

function ignoreRefusal(_part: Part, _subject: string, error: unknown): void {
  if (!(error instanceof Refused)) throw error;
}

/** Returns the searches by national identifier that found the patient, according to each member. */
export const lookups = (asker: Asker): Promise<Lookup[]> =>
  collect(asker, "applications", async ({ institution, node, aheadMs }) => {
    const { chainId, identity, wallet } = asker.session;
    const timeMs = Date.now() + aheadMs;
    const signed = [fromHex(chainId), fromHex(institution), "patients.seen", fromHex(identity), fromHex(wallet.signingKey), BigInt(timeMs), new Uint8Array()];
    const signature = toHex(wallet.sign(tagged("consilium/patient-question/1", packed(signed))));
    const { lines } = await node.call<{ lines: Lookup[] }>("patients.seen", { question: { asker: identity, key: wallet.signingKey, time_ms: timeMs, signature } });
    if (!Array.isArray(lines) || !lines.every(isLookup)) throw new Refused("codec.malformed", "the list of lookups is malformed");
    return lines;
  });

const isLookup = (one: Partial<Lookup> | null): boolean =>
  /^[0-9a-f]{32}$/.test(String(one?.institution)) && typeof one?.time_ms === "number" && !Number.isNaN(new Date(one.time_ms).getTime());

async function collect<T>(draft: Asker, part: Part, ask: (member: Member) => Promise<T[]>): Promise<T[]> {
  const { clock, validators } = await draft.session.rpc.call("node.status");
  const aheadMs = (clock?.time_ms ?? Date.now()) - Date.now();
  const nodes = await nodesOf(draft.session, await allMembers(draft.session, validators));
  const answers = await Promise.all([...nodes].map(([institution, node]) => ask({ institution, node, aheadMs }).catch((error): T[] => {
    if (error.code !== NO_LOG && error.code !== NO_DIRECTORY) draft.omit(part, institution, error instanceof Malformed ? new Refused("codec.malformed", error.message) : error);
    return [];
  })));
  return answers.flat() as T[];
}

async function fetchItems({ chainId, identity, wallet }: Session, { institution, node, aheadMs }: Member, part: string, more = {}, patient = identity): Promise<Uint8Array[]> {
  const pair = sodium.crypto_box_keypair();
  const items: Uint8Array[] = [];
  for (let pages = 0; pages < PAGES_MAX; pages++) {
    const askedMs = Date.now() + aheadMs;
    const request = packed([...[chainId, institution, patient].map(fromHex), part, BigInt(askedMs), pair.publicKey]);
    const signature = toHex(wallet.sign(tagged("consilium/patient-data-request/1", request)));
    const page = await node.call("patients.data",
      { patient, part, after: items.length, key: wallet.signingKey, asked_ms: askedMs, ephemeral: toHex(pair.publicKey), signature, ...more });
    const readPage = (reader: Reader) => reader.array(() => items.push(reader.bin(PAGE_BYTES_MAX)), PAGE_ITEMS_MAX);
    whole(openSealed(pair, fromBase64(page.sealed)), PAGE_BYTES_MAX, readPage);
    if (!page.more) return items;
  }
  throw new Refused("codec.oversized", `the institution sent more than ${PAGES_MAX} pages`);
}

function itemOf(raw: Uint8Array, institution: string): string {
  const text = `${new TextDecoder().decode(raw).slice(0, -1)},"institution":"${institution}"}`;
  try {
    JSON.parse(text);
  } catch {
    throw new Refused("codec.malformed", "an item is not a JSON object");
  }
  return text;
}

async function verifyLog(session: Session, institution: string, items: Uint8Array[]): Promise<Disclosed[]> {
  const found: Disclosed[] = [];
  let number = 0;
  for (const raw of items) {
    const proved = decode("ProvedDisclosure", raw);
    const { disclosure, entry, logged } = proved;
    const expected = entry && encode("DisclosureEntry", { ...entry, patient: session.identity, number: ++number, disclosure });
    if (entry && toHex(expected) !== toHex(encode("DisclosureEntry", entry))) throw new Refused("accounting.broken", `disclosure ${number} is missing or altered`);
    let times = { logged_ms: null, committed_ms: null };
    if (entry && logged) {
      const leaf = logged.entry;
      if (leaf.institution !== institution || leaf.entry !== toHex(tagged("consilium/disclosure/1", expected))) {
        throw new Refused("accounting.broken", `disclosure ${number} does not match its entry in the log`);
      }
      const hash = tagged("consilium/disclosure-leaf/1", encode("DisclosureLeaf", leaf));
      await checkSigned(session, institution, logged.institution_key, hash, logged.signature, number);
      times = { logged_ms: leaf.read_ms, committed_ms: await committedAt(session, proved, hash, number) };
    }
    found.push({ institution, disclosure: { ...disclosure, reference: toHex(disclosure.reference) }, ...times, proof: toHex(raw) });
  }
  return found;
}
