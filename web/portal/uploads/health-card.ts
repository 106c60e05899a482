// Reads SMART Health Cards from a `.smart-health-card` file, a JWS or the text of QR codes. It does not verify signatures.

export interface Resource {
  resourceType: string;
  [element: string]: unknown;
}

export interface HealthCard {
  jws: string;
  issuer: string;
  name: string;
  birthDate: string;
  /** The card's resources other than its Patient. */
  resources: Resource[];
}

export const CARD_BYTES_MAX = 200_000;
const CARDS_MAX = 20;
const INFLATED_BYTES_MAX = 500_000;
const RESOURCES_MAX = 40;
/** A QR code writes each character as two digits, less this offset. */
const QR_OFFSET = 45;

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null;
const text = (value: unknown): string => (typeof value === "string" ? value : "");
const fromBase64Url = (encoded: string) => Uint8Array.from(atob(encoded.replaceAll("-", "+").replaceAll("_", "/")), (one) => one.charCodeAt(0));

/** Returns the cards in a text, or null if it is anything else or exceeds a limit. */
export async function readCards(input: string): Promise<HealthCard[] | null> {
  try {
    const tokens = [...new Set(input.length > CARD_BYTES_MAX ? [] : tokensIn(input.trim()))];
    if (!tokens.length || tokens.length > CARDS_MAX) return null;
    const cards = await Promise.all(tokens.map(readCard));
    return cards.flatMap((card) => card.resources).length > RESOURCES_MAX ? null : cards;
  } catch {
    return null; // The input is not valid JSON, base64 or DEFLATE, or it lacks a part of a card.
  }
}

function tokensIn(input: string): string[] {
  if (input.startsWith("{")) return JSON.parse(input).verifiableCredential;
  if (!/^shc:\//i.test(input)) return input.split(/\s+/);
  const codes = [...input.replaceAll(/\s+/g, "").matchAll(/shc:\/(?:(\d+)\/(\d+)\/)?(\d+)/gi)];
  const decode = (digits: string) => digits.replaceAll(/\d\d?/g, (pair) => String.fromCharCode(Number(pair) + QR_OFFSET));
  if (codes.every((code) => !code[1])) return codes.map((code) => decode(code[3]));
  const chunks = codes.toSorted((a, b) => Number(a[1]) - Number(b[1]));
  const isComplete = chunks.every((chunk, index) => Number(chunk[1]) === index + 1 && Number(chunk[2]) === chunks.length);
  return isComplete ? [decode(chunks.map((chunk) => chunk[3]).join(""))] : [];
}

async function readCard(jws: string): Promise<HealthCard> {
  const [, header, payload] = /^([\w-]+)\.([\w-]+)\.[\w-]+$/.exec(jws) ?? [];
  const isCompressed = JSON.parse(new TextDecoder().decode(fromBase64Url(header))).zip === "DEF";
  const { iss, vc } = JSON.parse(isCompressed ? await inflate(fromBase64Url(payload)) : new TextDecoder().decode(fromBase64Url(payload)));
  const all: Resource[] = vc.credentialSubject.fhirBundle.entry.map((entry: { resource: unknown }) => entry.resource);
  if (!vc.type.includes("https://smarthealth.cards#health-card") || !all.every((one) => isObject(one) && text(one.resourceType))) {
    throw new TypeError("The token is not a SMART Health Card.");
  }
  const patient = all.find((one) => one.resourceType === "Patient");
  const [name] = Array.isArray(patient?.name) ? patient.name : [];
  return {
    jws, issuer: text(iss), birthDate: text(patient?.birthDate),
    name: text(name?.text) || [name?.given, name?.family].flat().map(text).filter(Boolean).join(" "),
    resources: all.filter((one) => one.resourceType !== "Patient"),
  };
}

async function inflate(bytes: Uint8Array<ArrayBuffer>): Promise<string> {
  let size = 0;
  const limit = new TransformStream<Uint8Array, Uint8Array>({
    transform(piece, controller) {
      size += piece.length;
      if (size > INFLATED_BYTES_MAX) throw new RangeError("The card is too large.");
      controller.enqueue(piece);
    },
  });
  return new Response(new Blob([bytes]).stream().pipeThrough(new DecompressionStream("deflate-raw")).pipeThrough(limit)).text();
}
