// The details that reception registers and corrects, and how a patient who may be the same person is shown.

import { html } from "lit";
import { type Field, formatDate, type FormValues, isoDay, t } from "consilium-web/portal/parts/kit.ts";
import { textField } from "./desk.ts";

const CONTACT_FIELDS = ["phone", "email", "street", "postal_code", "city"] as const;
const FIELDS = ["given", "family", "born", "sex", "national_number", ...CONTACT_FIELDS] as const;
const SEXES = ["female", "male", "other"];

export type Details = Record<(typeof FIELDS)[number], string>;

export interface Person extends Omit<Details, "national_number"> {
  account: string;
  /** Identifies the state that a correction replaces. */
  version: string;
  name: string;
  numbers: string[];
  is_deceased: boolean;
}

export interface Likeness {
  differing: string[];
  caution: "" | "twins" | "junior";
}

export const detailsFields = (details?: Partial<Details>): Field[] => [
  ...(["given", "family"] as const).map((name) => ({ ...textField(name, t(`reception.${name}`)), value: details?.[name] }) as Field),
  { name: "born", type: "date", label: t("reception.born"), max: isoDay(new Date()), value: details?.born },
  { name: "sex", type: "select", label: t("reception.sex"), optional: true, value: details?.sex,
    choices: SEXES.map((value) => ({ value, label: t(`reception.sex.${value}`) })) },
  { ...textField("national_number", t("exchange.number")), hint: t("reception.nationalNumber.hint"), optional: true, value: details?.national_number } as Field,
  ...CONTACT_FIELDS.map((name) => ({ ...textField(name, t(`reception.${name}`)), optional: true, value: details?.[name] }) as Field),
];

export const detailsOf = (values: FormValues): Details => Object.fromEntries(FIELDS.map((name) => [name, values.text(name)])) as Details;

export function personSummary(person: Person): unknown {
  const address = [person.street, `${person.postal_code} ${person.city}`.trim()].filter(Boolean).join(", ");
  const facts = [formatDate(person.born), person.numbers.join(", "), person.phone, person.email, address, person.is_deceased && t("reception.deceased")];
  return html`<p><strong><bdi>${person.name}</bdi></strong><br /><bdi>${facts.filter(Boolean).join(" · ")}</bdi></p>`;
}

export function likenessNotes({ differing, caution }: Likeness): unknown {
  const differences = differing.length > 0 && t("reception.differs", { fields: differing.map((field) => t(`reception.differs.${field}`)).join(", ") });
  return [differences, caution && t(`reception.caution.${caution}`)].filter(Boolean).map((note) => html`<p class="soft">${note}</p>`);
}
