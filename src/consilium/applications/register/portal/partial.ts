// Completes a partial registration with the fields that it does not mention. model/partial.py explains the rules, and a test
// compares the two.

type Fields = Record<string, unknown>;

const OWN_FIELDS = ["source", "derivedSection", "protocolSection.statusModule.lastUpdateSubmitDate", "isPartial", "statedEmpty"];
const NAMES = ["measure", "name", "label", "facility", "id"];
const QUALIFIED = ["date", "count"];
const SPACE = /[ \t\r\n]+/g;

const isObject = (value: unknown): value is Fields => typeof value === "object" && value !== null && !Array.isArray(value);
const isItems = (value: unknown): value is Fields[] => Array.isArray(value) && value.length > 0 && value.every(isObject);
const nameOf = (item: Fields): unknown => NAMES.map((name) => item[name]).find((value) => value !== undefined);
const statedEmpty = ({ statedEmpty: paths }: Fields): string[] => (Array.isArray(paths) ? paths.map(String) : []);

/** Serialises a value with sorted keys, so that equal values have equal texts. */
export const canonical = (value: unknown): string =>
  JSON.stringify(value, (_, one: unknown) =>
    isObject(one) ? Object.fromEntries(Object.entries(one).toSorted(([a], [b]) => (a < b ? -1 : 1))) : one);

/** Returns a partial registration with the other fields of `base`, and a complete one unchanged. */
export function filled(found: Fields, base: Fields): Fields {
  if (found["isPartial"] !== true) return found;
  const inherited = structuredClone(base);
  for (const path of [...OWN_FIELDS, ...statedEmpty(found)]) remove(inherited, path.split("."));
  const isPartial = base["isPartial"] === true;
  const paths = isPartial ? [...new Set([...statedEmpty(found), ...statedEmpty(base)])] : [];
  return { ...mergedFields(found, inherited), isPartial, statedEmpty: paths };
}

function remove(value: unknown, [name, ...rest]: string[]): void {
  if (name === undefined || !isObject(value) || !Object.hasOwn(value, name)) return;
  if (rest.length) remove(value[name], rest);
  else Reflect.deleteProperty(value, name);
}

function merged(stated: unknown, base: unknown): unknown {
  if (isObject(stated) && isObject(base)) return mergedFields(stated, base);
  return isItems(stated) && isItems(base) ? mergedItems(stated, base) : stated;
}

function mergedFields(stated: Fields, base: Fields): Fields {
  if (QUALIFIED.some((name) => name in stated && stated[name] !== base[name])) return stated;
  return { ...base, ...Object.fromEntries(Object.entries(stated).map(([name, one]) => [name, merged(one, base[name])])) };
}

function mergedItems(stated: Fields[], base: Fields[]): Fields[] {
  if (stated.every((one) => nameOf(one) === undefined && base.some((other) => repeats(one, other)))) return base;
  const left = [...base];
  const repeated = stated.map((one) => {
    const at = left.findIndex((other) => repeats(one, other));
    return at < 0 ? undefined : left.splice(at, 1)[0];
  });
  return stated.map((one, place) => {
    const unnamed = base.length === stated.length ? base[place] : undefined;
    const same = nameOf(one) === undefined ? unnamed : left.find((other) => nameOf(other) === nameOf(one));
    return repeated[place] ?? (same ? mergedFields(one, same) : one);
  });
}

function repeats(stated: Fields, item: Fields): boolean {
  const { measure, ...others } = stated;
  if (typeof measure === "string" && !Object.keys(others).length) {
    const joined = ["measure", "description", "timeFrame"].map((name) => item[name]).filter((text) => typeof text === "string").join(", ");
    if (joined.replace(SPACE, "") === measure.replace(SPACE, "")) return true;
  }
  return Object.entries(stated).every(([name, value]) => canonical(item[name]) === canonical(value));
}
