// Recognises one substance under two names. `formats/clinical/substance_names.py` has the same rules, and explains them.

import { recordedName } from "./datatypes.ts";
import type { Described } from "./describe.ts";
import { distinct, fold, select, text } from "./elements.ts";
import { FILLERS, FORMS, MINERALS, NAME_CHARS_MAX, SALTS, SYNONYMS } from "./substance-tables.ts";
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

const wordsOf = (name: string): string[] => name.match(/\p{L}[\p{L}\p{N}]*/gu) ?? [];
const spelling = (word: string): string => word.replaceAll("ph", "f").replaceAll("th", "t").replaceAll("y", "i").replace(/(?<=....)e$/, "");

/** Returns the form and the substances that a name states, such as "skin:diclofenac", or "". */
export function substanceKey(recorded: string): string {
  if (recorded.length > NAME_CHARS_MAX) return "";
  const name = fold(recorded).replace(BRAND, "").replace(SYNONYM, (synonym) => SUBSTANCE_BY_NAME.get(synonym) ?? synonym);
  const substances = distinct(name.replace(NUMBERED_NAME, "$1").split(SEPARATOR).flatMap((part) => {
    const words = wordsOf(part).filter((word) => !IGNORED_WORDS.has(word));
    return MINERAL_WORDS.has(words[0]) || words[0] === "vitamin" ? words : words.filter((word, index) => index === 0 || !SALT_WORDS.has(word));
  }).map(spelling));
  const statedForms = new Set(wordsOf(name).map((word) => FORM_BY_WORD.get(word)));
  return substances.length ? `${Object.keys(FORMS).find((form) => statedForms.has(form)) ?? ""}:${substances.toSorted().join(" ")}` : "";
}

export const isProhibition = ({ entry }: Described): boolean => entry.type === "MedicationRequest" && entry.negated;

/** Returns a record's codes, names and substance. Records that share one of them are about one medicine. */
export function medicationKeys(item: Described): string[] {
  const { title } = item;
  const keys = identityKeys(title);
  if (isProhibition(item) || !keys.length || !title.concepts.some(recordedName)) return keys;
  const ownKey = substanceKey(title.text);
  const [form, substances] = ownKey.split(":");
  const codedKeys = distinct(title.concepts.flatMap((concept) => select(concept, "coding.display")).map((display) => substanceKey(text(display))))
    .filter((key) => key !== ownKey);
  const namesSubstance = substances && !substances.includes(" ") && codedKeys.length === 1 && codedKeys[0].startsWith(`${form}:`);
  return distinct([...keys, ownKey, ...(namesSubstance ? codedKeys : [])]);
}
