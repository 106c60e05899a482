// Names the patient's account in a prescription before it is signed, as `with_account` in model/document.py does.

import { join, packed, Reader } from "consilium-web/msgpack.js";

const CHART_PREFIX = "urn:consilium:chart|";
const ACCOUNT = /^(?:urn:consilium:(?:chart|person)|Patient)\|([0-9a-f]{32})$/;
const NAMES_MAX = 16;
const WORD_CHARS_MAX = 200;

/** Returns the account that a prescription's patient identifiers name, if any. */
export const accountOf = (identifiers: string[]): string | undefined =>
  identifiers.map((identifier) => ACCOUNT.exec(identifier)?.[1]).find(Boolean);

/** Adds an account to the patient identifiers of an encoded draft, unless they name one. Nothing else changes. */
export function withAccount(draft: Uint8Array, account: string | undefined): Uint8Array {
  const reader = new Reader(draft);
  const skipBytes = () => reader.bin(draft.length);
  reader.length(draft.length);
  for (let field = 0; field < 4; field++) skipBytes(); // The slip's key, the clinic, the doctor and the doctor's key.
  reader.uint();
  reader.length(draft.length);
  skipBytes(); // The bundle.
  reader.str(WORD_CHARS_MAX);
  const start = reader.at;
  const identifiers: string[] = reader.array(() => reader.str(WORD_CHARS_MAX), NAMES_MAX);
  const link = `${CHART_PREFIX}${account}`;
  if (accountOf(identifiers) || !accountOf([link])) return draft;
  return join(draft.subarray(0, start), packed([link, ...identifiers].slice(0, NAMES_MAX)), draft.subarray(reader.at));
}
