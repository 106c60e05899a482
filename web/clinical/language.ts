// Looks up texts, and formats decimals and lists, in the reader's language.

import { lookup } from "./elements.ts";
import { CODES } from "./texts/codes.ts";
import { KINDS, PATIENT_KINDS } from "./texts/labels.ts";
import { PHRASES, type Translations } from "./texts/phrases.ts";
import type { DisplayOptions } from "./types.ts";

/** A decimal with a larger exponent keeps its scientific notation. */
const EXPONENT_MAX = 30;

export const capitalize = (phrase: string): string => phrase.charAt(0).toUpperCase() + phrase.slice(1);

/** Rewrites "1.50e-3" as "0.00150" without converting it to a binary number. */
function withoutExponent(digits: string): string {
  const [, sign, whole, fraction = "", exponent] = /^(-?)(\d+)(?:\.(\d+))?e([+-]?\d+)$/i.exec(digits) ?? [];
  if (exponent === undefined || Math.abs(Number(exponent)) > EXPONENT_MAX) return digits;
  const [all, point] = [whole + fraction, whole.length + Number(exponent)];
  const plain = point <= 0 ? `0.${"0".repeat(-point)}${all}` : point >= all.length ? all.padEnd(point, "0") : `${all.slice(0, point)}.${all.slice(point)}`;
  return sign + plain.replace(/^0+(?=\d)/, "");
}

export class Language {
  readonly locale: string;
  readonly isForPatient: boolean;
  readonly #column: 0 | 1;
  readonly #decimalMark: string;
  readonly #lists: Intl.ListFormat;

  constructor({ locale, audience }: DisplayOptions) {
    this.locale = /^(en|de)\b/i.test(locale) ? locale : "en";
    this.isForPatient = audience === "patient";
    this.#column = /^de/i.test(this.locale) ? 1 : 0;
    this.#decimalMark = new Intl.NumberFormat(this.locale).format(0.5).includes(",") ? "," : ".";
    this.#lists = new Intl.ListFormat(this.locale);
  }

  phrase(key: keyof typeof PHRASES, values: Record<string, string> = {}): string {
    return PHRASES[key][this.#column].replace(/\{(\w+)\}/g, (_, name: string) => values[name]);
  }

  /** Returns a table's text, or "" if the table has none. */
  word(table: Record<string, Translations>, key: string): string {
    return lookup(table, key)?.[this.#column] ?? "";
  }

  /** Returns the words for a FHIR code, or the code itself. */
  code(code: string): string {
    return this.word(CODES, code) || code;
  }

  /** Returns the name of a resource type or category. */
  kind(name: string): string {
    return (this.isForPatient && this.word(PATIENT_KINDS, name)) || this.word(KINDS, name) || name.replace(/(?<=[a-z])(?=[A-Z])/g, " ");
  }

  /** Formats a decimal with all of its digits. It has no thousands separator, which readers could take for a decimal mark. */
  decimal(digits: string): string {
    return withoutExponent(digits).replace(".", this.#decimalMark);
  }

  list(items: string[]): string {
    return this.#lists.format(items);
  }
}
