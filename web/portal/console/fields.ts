// Renders the decoded fields of an operation, an event or a proposal (appkit.ledger_decoding.py).

import { html, nothing, type TemplateResult } from "lit";
import { formatTime, number, t } from "../parts/kit.ts";
import { addTexts, has, locale } from "../parts/language.js";
import { short } from "../parts/names.js";
import de from "./texts/de.ts";
import en from "./texts/en.ts";
import proposalsDe from "./texts/proposals-de.ts";
import proposalsEn from "./texts/proposals-en.ts";

addTexts({ en, de });
addTexts({ en: proposalsEn, de: proposalsDe });

export interface Field {
  name: string;
  type: "group" | "id" | "hex" | "bytes" | "time" | "duration" | "number" | "boolean" | "text" | "none" | "empty";
  value?: string;
  fields?: Field[];
}

/** The names of institutions and of this institution's staff, by id. */
export type Names = Record<string, string>;

type Label = (name: string) => unknown;

export const nameIn = (names: Names, id: string): string => names[id] ?? short(id);
export const identityLink = (names: Names, id: string): TemplateResult => html`<a href="#/explorer/identity/${id}">${nameIn(names, id)}</a>`;
export const code = (text: string): TemplateResult => html`<span class="ledger-code" translate="no">${text}</span>`;

const UNITS_MS = [["day", 86_400_000], ["hour", 3_600_000], ["minute", 60_000], ["second", 1000], ["millisecond", 1]] as const;

/** Uses the largest unit that needs no rounding. */
function duration(ms: number): string {
  const [unit, size] = UNITS_MS.find(([, one]) => ms % one === 0) ?? UNITS_MS[4];
  return new Intl.NumberFormat(locale(), { style: "unit", unit, unitDisplay: "long" }).format(ms / size);
}

function fieldValue({ type, value = "", fields = [] }: Field, names: Names, label: Label): unknown {
  switch (type) {
    case "group": return html`${value ? code(value) : nothing}${fieldList(fields, names, label)}`;
    case "id": return identityLink(names, value);
    case "hex": return code(value);
    case "bytes": return t("console.bytes", { count: Number(value) });
    case "time": return formatTime(Number(value));
    case "duration": return duration(Number(value));
    case "number": return Number.isSafeInteger(Number(value)) ? number(Number(value)) : value;
    case "boolean": return t(`console.${value}`);
    case "none": case "empty": return t(`console.${type}`);
    default: return value;
  }
}

/** Translates a field's name if it can. The explorer instead keeps the names of the reference documentation. */
export const plainLabel: Label = (name) => (has(`console.field.${name}`) ? t(`console.field.${name}`) : code(name));

/** `null` means that the gateway cannot decode the value. */
export function fieldList(fields: Field[] | null, names: Names, label: Label = code): unknown {
  if (!fields) return html`<p>${t("console.undecoded")}</p>`;
  return fields.length ? html`<dl class="ledger-fields">${fields.map((field) => html`<div class=${field.type === "group" ? "nested" : ""}>
    <dt>${label(field.name)}</dt><dd>${fieldValue(field, names, label)}</dd></div>`)}</dl>` : nothing;
}
