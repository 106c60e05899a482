// The fields of a form: their types, their values and their validation.

import { formatDate } from "./columns.ts";
import type { PickerOptions } from "./patient-picker.ts";
import { fromScanner } from "./scanner-keys.ts";
import { t } from "./work-texts.ts";

export interface Choice {
  value: string;
  label: string;
  hint?: string;
}

interface BaseField {
  name: string;
  label: string;
  hint?: string;
  /** Fields are required by default. A required checkbox must be ticked. */
  optional?: boolean;
  /** In a side panel, two such fields share a row. `startsRow` makes a field the first of its row. */
  isHalf?: boolean;
  startsRow?: boolean;
  /** Returns an error message, or undefined if the value is valid. It runs only if the built-in checks pass. */
  validate?: (values: FormValues) => string | undefined;
}

export type Field = BaseField &
  (
    /** A `scan` field accepts a barcode scanner's input. The scanner's Enter key moves on to the next field. */
    | { type?: "text" | "textarea" | "scan" | "password"; value?: string; maxLength?: number }
    | { type: "number"; value?: number; min?: number; max?: number; integer?: boolean }
    | { type: "date"; value?: string; min?: string; max?: string }
    | { type: "select" | "radios"; value?: string; choices: Choice[] }
    | { type: "checkboxes"; value?: string[]; choices: Choice[] }
    | { type: "checkbox"; value?: boolean }
    | { type: "file"; accept?: string; maxBytes?: number }
    /** The value of a `patient` field is the id of the account that the user has picked. */
    | ({ type: "patient" } & Pick<PickerOptions, "shift" | "value" | "pick" | "isNetworkWide" | "findsErased">)
  );

/** A comma before exactly three digits is rejected, because it may be a thousands separator. */
const DECIMAL = /^-?\d+(\.\d+|,(\d{1,2}|\d{4,}))?$/;

/** The values of a submitted form, by field name. */
export class FormValues {
  readonly #data: FormData;

  constructor(data: FormData) {
    this.#data = data;
  }

  /** Returns the text as it was typed. Use it for passwords. */
  raw(name: string): string {
    const value = this.#data.get(name);
    return typeof value === "string" ? value : "";
  }

  /** Returns the trimmed text, the selected choice, or a date as YYYY-MM-DD. An empty field returns "". */
  text(name: string): string {
    return fromScanner(this.raw(name).trim());
  }

  /** Returns NaN if the field is empty. */
  number(name: string): number {
    return DECIMAL.test(this.text(name)) ? Number(this.text(name).replace(",", ".")) : NaN;
  }

  checked(name: string): boolean {
    return this.#data.has(name);
  }

  /** Returns the ticked choices of a `checkboxes` field. */
  list(name: string): string[] {
    return this.#data.getAll(name).filter((value) => typeof value === "string");
  }

  file(name: string): File | undefined {
    const value = this.#data.get(name);
    return value instanceof File && value.name ? value : undefined;
  }
}

/** Returns the field's error message, or undefined if its value is valid. */
export function fieldError(field: Field, values: FormValues): string | undefined {
  const isEmpty = field.type === "file" ? !values.file(field.name) : !values.text(field.name);
  if (isEmpty && !field.optional) return t(missingText(field), { label: field.label });
  return (isEmpty ? undefined : valueError(field, values)) ?? field.validate?.(values);
}

function missingText(field: Field): string {
  if (field.type === "file") return "form.file";
  if (field.type === "checkbox") return "form.confirm";
  if (field.type === "patient") return "form.patient";
  return "choices" in field ? "form.select" : "form.enter";
}

function valueError(field: Field, values: FormValues): string | undefined {
  const { name, label } = field;
  if (field.type === "number") {
    const value = values.number(name);
    if (field.integer && !Number.isInteger(value)) return t("form.integer", { label });
    if (Number.isNaN(value)) return t("form.number", { label });
    if (field.min !== undefined && value < field.min) return t("form.min", { label, limit: field.min });
    if (field.max !== undefined && value > field.max) return t("form.max", { label, limit: field.max });
  } else if (field.type === "date") {
    if (field.min && values.text(name) < field.min) return t("form.earliest", { label, limit: formatDate(field.min) });
    if (field.max && values.text(name) > field.max) return t("form.latest", { label, limit: formatDate(field.max) });
  } else if (field.type === "file") {
    if (field.maxBytes && (values.file(name)?.size ?? 0) > field.maxBytes) return t("form.fileSize", { megabytes: Math.floor(field.maxBytes / 1e4) / 100 });
  } else if ("maxLength" in field && field.maxLength && values.text(name).length > field.maxLength) {
    return t("form.length", { label, limit: field.maxLength });
  }
  return undefined;
}
