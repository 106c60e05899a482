// Reads the product, lot and expiry date from a vial's GS1 code: a scanned DataMatrix, its printed form or a Digital Link.

export interface Vial {
  /** The 14-digit GTIN. */
  gtin: string;
  lot: string;
  /** The last day of use as YYYY-MM-DD, or "". */
  expiry: string;
}

const GROUP_SEPARATOR = "\u001D";
/** The lengths of the fields that need no separator, including their application identifier, by their first two digits. */
const FIXED_LENGTHS: Record<string, number> = {
  "00": 20, "01": 16, "02": 16, "11": 8, "12": 8, "13": 8, "15": 8, "16": 8, "17": 8, "20": 4,
  "31": 10, "32": 10, "33": 10, "34": 10, "35": 10, "36": 10, "41": 16,
};
const LOT_CHARS_MAX = 20;

/** Returns undefined if the text is not a valid GS1 code. */
export function readVial(scanned: string): Vial | undefined {
  const fields = fieldsOf(scanned.trim().replace(/^\][A-Za-z]\d/, ""));
  const gtin = fields.get("01")?.padStart(14, "0") ?? "";
  const checksum = [...gtin].reduce((sum, digit, index) => sum + Number(digit) * (index % 2 ? 1 : 3), 0);
  const lot = fields.get("10") ?? "";
  const expiry = fields.has("17") ? lastDay(fields.get("17") ?? "") : "";
  if (!/^\d{14}$/.test(gtin) || checksum % 10 || expiry === undefined || lot.length > LOT_CHARS_MAX) return undefined;
  return { gtin, lot, expiry };
}

function fieldsOf(text: string): Map<string, string> {
  if (/^\d{8,14}$/.test(text)) return new Map([["01", text]]);
  if (/^https?:/i.test(text)) return linkFields(text);
  if (text.startsWith("(")) return new Map([...text.matchAll(/\((\d{2,4})\)(.*?)(?=\(\d{2,4}\)|$)/g)].map(([, name, value]) => [name, value.trim()]));
  const fields = new Map<string, string>();
  for (let rest of text.split(GROUP_SEPARATOR)) {
    while (rest) {
      const length = FIXED_LENGTHS[rest.slice(0, 2)] ?? rest.length;
      if (rest.length < length) return new Map();
      fields.set(rest.slice(0, 2), rest.slice(2, length));
      rest = rest.slice(length);
    }
  }
  return fields;
}

function linkFields(text: string): Map<string, string> {
  try {
    const url = new URL(text);
    const path = url.pathname.slice(Math.max(0, url.pathname.indexOf("/01/")));
    const pairs = [...path.matchAll(/\/(\d{2,4})\/([^/]+)/g)].map(([, name, value]): [string, string] => [name, decodeURIComponent(value)]);
    return new Map([...url.searchParams, ...pairs]);
  } catch {
    return new Map();
  }
}

/** Converts YYMMDD, in which the day 00 means the end of the month. */
function lastDay(digits: string): string | undefined {
  if (!/^\d{6}$/.test(digits)) return undefined;
  const [year, month, day] = [0, 2, 4].map((start) => Number(digits.slice(start, start + 2)));
  const date = new Date(Date.UTC(2000 + year, day ? month - 1 : month, day));
  return date.getUTCMonth() === month - 1 ? date.toISOString().slice(0, 10) : undefined;
}
