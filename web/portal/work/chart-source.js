// Who a patient is, according to the institution's FHIR endpoint and its patient lists.

import { personName } from "../../clinical/index.ts";

const SEXES = new Set(["female", "male", "other"]);
const PATIENT = /^[0-9a-f]{32}$/;

/**
 * Whose chart it is: what stands above it all the time.
 * @typedef {{id: string, name: string, born: string, sex: string, numbers: string[]}} Person
 */

/** @param {any} resource a Patient of the endpoint's @returns {Person} */
export function personOf(resource) {
  const { id, birthDate, gender, identifier = [] } = resource;
  const numbers = identifier.filter((/** @type {any} */ one) => one.value && one.value !== id).map((/** @type {any} */ one) => String(one.value));
  return { id, name: personName(resource), born: /^\d{4}(-\d\d){0,2}$/.test(birthDate) ? String(birthDate) : "",
    sex: SEXES.has(gender) ? gender : "", numbers };
}

/** What the hospital's own lists call people, for as long as somebody is logged in. @type {WeakMap<object, Map<string, Person>>} */
const listed = new WeakMap();

/** @param {object} shift @param {Person[]} people */
export function remember(shift, people) {
  const all = listed.get(shift) ?? new Map();
  listed.set(shift, all);
  for (const one of people) all.set(one.id, one);
}

/** @param {object} shift @param {string} id @returns {Person | null} */
export const remembered = (shift, id) => listed.get(shift)?.get(id) ?? null;

/** The ledger's id in what somebody typed, or nothing. @param {string} typed */
export const idIn = (typed) => {
  const bare = typed.trim().toLowerCase().replace(/^.*patient\//, "").replace(/[\s-]/g, "");
  return PATIENT.test(bare) ? bare : "";
};
