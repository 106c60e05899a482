// Reads and writes FHIR JSON without losing the precision of decimals: in FHIR, 0.10 differs from 0.1.
//
// If a JavaScript number cannot reproduce a decimal, its digits are kept in a sibling property ("value#digits"). The result
// is plain data, so it survives `postMessage`.

const SUFFIX = "#digits";
// Quotes inside JSON strings are escaped, so these patterns match only real members.
const NUMBER_MEMBER = /[{,]\s*"(\w+)"\s*:\s*(-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?)/g;
const MEMBER_WITH_DIGITS = /"(\w+)":(\s*)[^\s,"]+,\s*"\1#digits":\s*"(-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?)"/g;

/** Parses JSON like `JSON.parse`, and keeps the recorded digits of decimals. Throws `SyntaxError` on invalid JSON. */
export function parseFhir(json: string): unknown {
  return JSON.parse(json.replace(NUMBER_MEMBER, (member, name: string, digits: string) =>
    (String(Number(digits)) === digits ? member : `${member},"${name}${SUFFIX}":"${digits}"`)));
}

/** Serializes a result of `parseFhir` with its recorded digits. Use it to show, save or send the source of a record. */
export function stringifyFhir(resource: unknown, indent = 0): string {
  return (JSON.stringify(resource, null, indent) ?? "null").replace(MEMBER_WITH_DIGITS, '"$1":$2$3');
}

/** Returns the recorded digits of a numeric member, or undefined if the number reproduces them. */
export function recordedDigits(parent: Record<string, unknown>, name: string): string | undefined {
  const digits = parent[name + SUFFIX];
  return typeof digits === "string" && Number(digits) === parent[name] ? digits : undefined;
}

/** Returns whether `parseFhir` added a property. */
export const isDigitsKey = (name: string): boolean => name.endsWith(SUFFIX);
