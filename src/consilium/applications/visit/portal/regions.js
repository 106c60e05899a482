// Where a patient is during a visit: a country, and a part of it where licences differ by part. Codes are those of ISO 3166.

import { html, nothing } from "lit";
import { language, t } from "consilium-web/portal/parts/language.js";

/** Where a clinician needs a licence for each part. */
const PARTED = new Set(["AU", "CA", "US"]);
/** Codes that are no country's. */
const OTHERS = new Set(["EU", "EZ", "QO", "UN", "XA", "XB", "ZZ"]);
const LETTERS = [..."ABCDEFGHIJKLMNOPQRSTUVWXYZ"];

/** @returns {[string, string][]} code and name, in the order of names */
function countries() {
  const names = new Intl.DisplayNames([language()], { type: "region", fallback: "none" });
  return LETTERS.flatMap((one) => LETTERS.map((other) => one + other)).filter((code) => !OTHERS.has(code) && isCurrent(code))
    .flatMap((code) => (names.of(code) ? [/** @type {[string, string]} */ ([code, names.of(code)])] : []))
    .sort(([, one], [, other]) => one.localeCompare(other, language()));
}

/** Former codes stand for those of today. @param {string} code */
const isCurrent = (code) => new Intl.Locale(`und-${code}`).region === code;

/** Where the reader's language is at home. */
export const ownCountry = () => navigator.languages.map((one) => new Intl.Locale(one).region).find((one) => one) ?? "";

/** Two fields of a form, `country` and `part`. @param {string} country @param {string} part */
export const regionFields = (country, part) => html`
  <label>${t("booking.country")}<select name="country" required><option value=""></option>
    ${countries().map(([code, name]) => html`<option value=${code} ?selected=${code === country}>${name}</option>`)}</select></label>
  ${PARTED.has(country) ? html`<label>${t("booking.part")}<input name="part" required maxlength="3" pattern="[A-Za-z0-9]{1,3}" autocapitalize="characters"
    autocomplete="address-level1" .value=${part}></label>` : nothing}`;

/** As the ledger has it: `DE`, `US-CA`. Empty while something lacks. @param {string} country @param {string} part */
export function regionOf(country, part) {
  if (!PARTED.has(country)) return country;
  return /^[A-Za-z0-9]{1,3}$/.test(part) ? `${country}-${part.toUpperCase()}` : "";
}
