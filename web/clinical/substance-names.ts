// Recognises one substance under two names. `formats/clinical/substance_names.py` has the same rules, and explains them.

import { recordedName } from "./datatypes.ts";
import type { Described } from "./describe.ts";
import { codings, distinct, fold, groupBy, text } from "./elements.ts";
import { ALSO_INJECTED, FILLERS, FORMS, MINERALS, NAME_CHARS_MAX, SALTS, SYNONYMS, VAGUE_NAMES } from "./substance-tables.ts";
import { identityKeys } from "./titles.ts";

const SUBSTANCE_BY_NAME = new Map(SYNONYMS.split("; ").map((row) => row.split("="))
  .flatMap(([substance, names]) => names.split(",").map((name) => [name, substance] as const)));
const SYNONYM = new RegExp(`\\b(?:${[...SUBSTANCE_BY_NAME.keys()].join("|")})\\b`, "g");
const FORM_BY_WORD = new Map(Object.entries(FORMS).flatMap(([form, words]) => words.split(" ").map((word) => [word, form] as const)));
const IGNORED_WORDS = new Set([...FILLERS.split(" "), ...FORM_BY_WORD.keys()]);
const MINERAL_WORDS = new Set(MINERALS.split(" "));
const SALT_WORDS = new Set([...MINERAL_WORDS, ...SALTS.split(" ")]);
const NUMBERED_NAME = /\b(vitamin [bk]|omega|factor|faktor)[ -](?=\d)/g;
const SEPARATOR = /[/+,;&(]|\b(?:and|with|und|mit)\b/;
const BRAND = /\[[^\]]*\]$/;
const INSULIN_MIXTURE = /\b(?:25\/75|75\/25|30\/70|70\/30|50\/50)\b/;
const INJECTION = /inject|syringe/;
const PARENTHESES = /\([^()]*\)/g;
const ATC_CODE = /\/atc\|/;
const ATC_CLASS = /\/atc\|.{1,5}$/;

const wordsOf = (name: string): string[] => name.match(/\p{L}[\p{L}\p{N}]*/gu) ?? [];
const spelling = (word: string): string => word.replaceAll("ph", "f").replaceAll("th", "t").replaceAll("y", "i").replace(/(?<=....)e$/, "");
const INJECTED_WORDS = new Set(ALSO_INJECTED.split(" ").map(spelling));
const VAGUE_WORDS = new Set(VAGUE_NAMES.split(" ").map(spelling));

/** Returns the form and the substances that a name states, such as "skin:diclofenac", or "". */
export function substanceKey(recorded: string): string {
  if (recorded.length > NAME_CHARS_MAX) return "";
  const name = fold(recorded).replace(BRAND, "").replace(SYNONYM, (synonym) => SUBSTANCE_BY_NAME.get(synonym) ?? synonym);
  const substances = distinct(name.replace(NUMBERED_NAME, "$1").split(SEPARATOR).flatMap((part) => {
    const words = wordsOf(part).filter((word) => !IGNORED_WORDS.has(word));
    return MINERAL_WORDS.has(words[0]) || words[0] === "vitamin" ? words : words.filter((word, index) => index === 0 || !SALT_WORDS.has(word));
  }).map(spelling).concat(name.includes("insulin") && INSULIN_MIXTURE.test(name) ? ["mix"] : []));
  if (substances.every((word) => VAGUE_WORDS.has(word))) return "";
  const isInjected = INJECTION.test(name) && substances.some((word) => INJECTED_WORDS.has(word));
  const statedForms = new Set(wordsOf(name).map((word) => FORM_BY_WORD.get(word)));
  return `${isInjected ? "injected" : Object.keys(FORMS).find((form) => statedForms.has(form)) ?? ""}:${substances.toSorted().join(" ")}`;
}

/** Returns the codes that another medicine may have too, because they can stand for a class or for one ingredient. */
function broadCodes(codes: string[], name: string): string[] {
  const [form, substances = ""] = substanceKey(name.replace(PARENTHESES, " ")).split(":");
  return [...groupBy(codes, (code) => code.split("|")[0]).values()]
    .flatMap((ofSystem) => ((form || substances.includes(" ")) && ofSystem.length > 1 ? ofSystem : ofSystem.filter((code) => ATC_CLASS.test(code))));
}

export const isProhibition = ({ entry }: Described): boolean => entry.type === "MedicationRequest" && entry.negated;

/** Returns a record's codes, names and substance. Records that share one of them are about one medicine. */
export function medicationKeys(item: Described): string[] {
  const { title } = item;
  const keys = identityKeys(title);
  if (isProhibition(item) || !keys.length || !title.concepts.some(recordedName)) return keys;
  const ownKey = substanceKey(title.text);
  const [form, substances] = ownKey.split(":");
  const coded = codings(title.concepts).map(({ system, code, display }) => ({ code: `${text(system)}|${text(code)}`, display: text(display) }));
  const ignoredCodes = broadCodes(distinct(coded.map(({ code }) => code)), title.text);
  const specificKeys = keys.filter((key) => !ignoredCodes.includes(key)).map((key) => (form && ATC_CODE.test(key) ? `${form}:${key}` : key));
  const codedKeys = distinct(coded.filter(({ code }) => !ATC_CLASS.test(code)).map(({ display }) => substanceKey(display)))
    .filter((key) => key !== ownKey);
  const namesSubstance = substances && !substances.includes(" ") && codedKeys.length === 1 && codedKeys[0].startsWith(`${form}:`);
  return distinct([...specificKeys, ownKey, ...(namesSubstance ? codedKeys : [])]);
}
