// Decrypts and decodes coverages, claims and responses. The field orders are those of model/documents.py and model/private_data.py.

import { decrypt } from "consilium-web/client/boxes.js";
import { prefixOf } from "consilium-web/client/hash.js";
import { Refused } from "consilium-web/client/refused.js";
import { join, Malformed, Reader, toHex } from "consilium-web/msgpack.js";

const VERSION = 1;
const NONCE_END = 1 + 24;
const LENGTH_BYTES = 4;
/** The length of the prefix of a claim that only the payer decrypts. */
const HINT_BYTES = 16 + 48;
const DOCUMENT_BYTES_MAX = 1024 * 1024;
const ARRAY_ITEMS_MAX = 65_535;
const DEPTH_MAX = 32;
const CARD_REPLACED = "urn:consilium:card|replaced";

export interface Coverage {
  memberName: string;
  memberNumber: string;
  planName: string;
  firstDay: string | null;
  lastDay: string | null;
  isCancelled: boolean;
  isReplaced: boolean;
}

/** Amounts are in minor units of the claim's currency. */
export interface ClaimLine {
  number: number;
  service: string;
  day: string | null;
  charged: number;
}

export interface Claim {
  number: string;
  currency: string;
  lines: ClaimLine[];
  charged: number;
  payerCount: number;
  /** The ids of the claims to other insurers whose remainder this claim bills. */
  earlierClaims: string[];
}

export interface LineDecision {
  number: number;
  allowed: number | null;
  paid: number | null;
  patientShare: number | null;
  isDenied: boolean;
  reasons: string[];
}

export interface Decision {
  outcome: string;
  lines: LineDecision[];
  paid: number | null;
  reasons: string[];
  authorisation: string;
}

type Value = null | boolean | number | string | Uint8Array | Value[];

function readValue(reader: Reader, depth = 0): Value {
  const head = reader.bytes[reader.at];
  if (depth > DEPTH_MAX) throw new Malformed("the document is nested too deeply");
  if (head === 0xc0) return reader.optional(() => null);
  if (head === 0xc2 || head === 0xc3) return reader.bool();
  if (head >= 0xc4 && head <= 0xc6) return reader.bin(DOCUMENT_BYTES_MAX);
  if ((head & 0xe0) === 0xa0 || head === 0xd9 || head === 0xda) return reader.str(DOCUMENT_BYTES_MAX);
  if ((head & 0xf0) === 0x90 || head === 0xdc) return reader.array(() => readValue(reader, depth + 1), ARRAY_ITEMS_MAX) as Value[];
  return Number(reader.int());
}

function expected<Type extends Value>(value: Value | undefined, isExpected: boolean): Type {
  if (!isExpected) throw new Malformed("a field has the wrong type");
  return value as Type;
}

const list = (value: Value): Value[] => expected(value, Array.isArray(value));
const text = (value: Value): string => expected(value, typeof value === "string");
const integer = (value: Value): number => expected(value, typeof value === "number");
const bytes = (value: Value): Uint8Array => expected(value, value instanceof Uint8Array);
const texts = (value: Value): string[] => list(value).map(text);
const optional = <Type>(value: Value, read: (value: Value) => Type): Type | null => (value === null ? null : read(value));
/** Returns the value of a `system|value` name. */
const valueOf = (name = ""): string => name.slice(name.lastIndexOf("|") + 1);

async function inflate(compressed: Uint8Array): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  let size = 0;
  const reader = new Blob([Uint8Array.from(compressed)]).stream().pipeThrough(new DecompressionStream("deflate")).getReader();
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    size += next.value.length;
    if (size > DOCUMENT_BYTES_MAX) throw new Malformed("the document is too long");
    parts.push(next.value);
  }
  return join(...parts);
}

async function open<Result>(key: Uint8Array, sealed: Uint8Array, kind: string, read: (fields: Value[]) => Result): Promise<Result> {
  if (sealed[0] > VERSION) throw new Refused("codec.newer_version", `the encrypted document has version ${sealed[0]}`);
  try {
    const plain: Uint8Array = decrypt(key, sealed.subarray(1, NONCE_END), sealed.subarray(NONCE_END), prefixOf(`consilium/claims/${kind}/1`));
    const length = new DataView(plain.buffer, plain.byteOffset).getUint32(0);
    return read(list(readValue(new Reader(await inflate(plain.subarray(LENGTH_BYTES, LENGTH_BYTES + length))))));
  } catch (error) {
    throw new Refused("claims.unreadable", error instanceof Error ? error.message : "");
  }
}

interface Resource {
  resourceType?: string;
  id?: string;
  entry?: { fullUrl?: string; resource?: Resource }[];
  subscriberId?: string;
  contained?: Resource[];
  beneficiary?: { display?: string; reference?: string };
  name?: { text?: string; given?: string[]; family?: string }[];
}

/** Reads the member's name and number from the payer's FHIR document. They are empty if it is XML or omits them. */
function memberOf(document: Uint8Array): { name: string; number: string } {
  try {
    const root: Resource = JSON.parse(new TextDecoder().decode(document));
    const entries = root.entry ?? [{ resource: root }];
    const coverage = entries.find(({ resource }) => resource?.resourceType === "Coverage")?.resource;
    const { display, reference = "" } = coverage?.beneficiary ?? {};
    const patient = [...entries, ...(coverage?.contained ?? []).map((resource) => ({ fullUrl: `#${resource.id}`, resource }))]
      .find(({ fullUrl, resource }) => fullUrl === reference || reference.endsWith(`Patient/${resource?.id}`))?.resource;
    const name = patient?.name?.[0];
    const fullName = display || name?.text || [...(name?.given ?? []), name?.family ?? ""].join(" ").trim();
    return { name: String(fullName), number: String(coverage?.subscriberId ?? "") };
  } catch {
    return { name: "", number: "" };
  }
}

export const openCoverage = (key: Uint8Array, sealed: Uint8Array): Promise<Coverage> =>
  open(key, sealed, "cover", ([, cover]) => {
    const [document, names, , , firstDay, lastDay, , cancelled, plan] = list(cover);
    const isReplaced = cancelled === true && texts(plan)[0] === CARD_REPLACED;
    const member = memberOf(bytes(document));
    return {
      memberName: member.name,
      memberNumber: member.number || valueOf(texts(names).at(-1)),
      planName: valueOf(texts(plan).slice(Number(isReplaced)).at(-1)),
      firstDay: optional(firstDay, text),
      lastDay: optional(lastDay, text),
      isCancelled: cancelled === true,
      isReplaced,
    };
  });

export const openEarlierCards = (key: Uint8Array, sealed: Uint8Array): Promise<Uint8Array[]> =>
  open(key, sealed, "earlier-cards", ([secrets]) => list(secrets).map(bytes));

function claimLine(line: Value): ClaimLine {
  const [number, service, called, , firstDay, lastDay, , net] = list(line);
  return { number: integer(number), service: text(called) || valueOf(texts(service)[0]), day: optional(firstDay ?? lastDay, text), charged: integer(net) };
}

export const openClaim = (key: Uint8Array, sealed: Uint8Array): Promise<Claim> =>
  open(key, sealed.subarray(HINT_BYTES), "bill", ([bill, , earlier]) => {
    const [, names, numbers, , , , , , currency, lines, total, insurance] = list(bill);
    return {
      number: valueOf(texts(numbers)[0] ?? texts(names)[0]),
      currency: text(currency),
      lines: list(lines).map(claimLine),
      charged: integer(total),
      payerCount: list(insurance).length,
      earlierClaims: list(earlier).map((response) => toHex(bytes(list(response)[0]))),
    };
  });

function lineDecision(line: Value): LineDecision {
  const [number, , allowed, paid, patientShare, denied, reasons] = list(line);
  return {
    number: integer(number),
    allowed: optional(allowed, integer),
    paid: optional(paid, integer),
    patientShare: optional(patientShare, integer),
    isDenied: denied === true,
    reasons: texts(reasons),
  };
}

export const openDecision = (key: Uint8Array, sealed: Uint8Array): Promise<Decision> =>
  open(key, sealed, "reply", ([, reply]) => {
    const [outcome, , , lines, , , paid, , , reasons, authorisation] = list(reply).slice(6);
    return { outcome: text(outcome), lines: list(lines).map(lineDecision), paid: optional(paid, integer), reasons: texts(reasons), authorisation: text(authorisation) };
  });
