// What a certificate says, in sentences and as a list.

import { html, nothing } from "lit";
import { recordedDay, t } from "consilium-web/portal/parts/language.js";

const DAYS = new Set(["born", "day"]);
const INCOMPLETE = "no";

/** Who was vaccinated, and whether doses are missing. @param {Record<string, string>} texts */
export function claim({ name, complete, against, vaccine }) {
  const who = name || t("vaccinations.somebody");
  if (complete === INCOMPLETE) return t("vaccinations.incomplete", { who, against: against || vaccine || t("vaccinations.unsaid") });
  if (complete) return t("vaccinations.complete", { who, against: complete });
  return t("vaccinations.given", { who, against: against || vaccine || t("vaccinations.unsaid") });
}

/** A field as the reader writes it. @param {string} name @param {string} text */
const written = (name, text) => (DAYS.has(name) && text ? recordedDay(text) : text);

/** All that is shown. @param {Record<string, string>} texts */
export const listed = (texts) => html`<dl>${Object.entries(texts).map(([name, text]) =>
  text && name !== "complete" ? html`<dt>${t(`vaccinations.field.${name}`)}</dt><dd>${written(name, text)}</dd>` : nothing)}</dl>`;

/** A field that its holder can show or not. @param {string} name @param {string} text */
export const field = (name, text) =>
  name === "complete" && text === INCOMPLETE ? t("vaccinations.field.incomplete") : `${t(`vaccinations.field.${name}`)}: ${written(name, text)}`;
