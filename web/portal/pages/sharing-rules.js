// What a decision of a patient's opens and closes, told before it is signed: the rows of docs/reference/contracts.md, "How a request is
// decided", on which the patient has an influence. The ledger decides; this foresees it, for one reader at a time.

import { upwards } from "../parts/purposes.js";

/** What a denial of everything is tried with: what people are asked for. */
export const MAIN_PURPOSES = ["TREAT", "HPAYMT", "HRESCH", "HOPERAT", "PUBHLTH", "HMARKT"];

/**
 * @typedef {{depth: number, effect: string, actors: string[] | null, purposes: string[] | null, compartments: string[] | null,
 *   not_before: number | bigint, not_after: number | bigint, conditional: boolean}} Provision
 * @typedef {{consent: string, standing: string, provisions: Provision[]}} Consent
 * @typedef {{relationship: string, institution: string, practitioners: string[] | null, until: number}} Treatment
 * @typedef {{reader: string, purposes: string[], compartments: string[] | null, not_before?: number}} Mandate
 * @typedef {{consents: Consent[], treatments: Treatment[], mandates: Mandate[], optOut: boolean, policyPurposes: string[],
 *   general: string[], compartments: string[], nowMs: number, providers?: string[]}} Facts
 *   `general` are those of the `compartments` that are not sensitive
 */

/**
 * Why somebody may read a compartment for a purpose: "mandate", "consent" or "policy"; or why not: "denied" or "nobody".
 * @param {Facts} facts @param {string[]} parties the reader, and the institution that they work for
 * @param {string} compartment @param {string} purpose
 */
export function basisOf(facts, parties, compartment, purpose) {
  const asked = upwards(purpose);
  const isAbout = (one) => one.compartments === null || one.compartments.includes(compartment);
  const isOrdered = (one) => parties.includes(one.reader) && (one.not_before ?? 0) <= facts.nowMs && isAbout(one) &&
    one.purposes.some((each) => asked.includes(each));
  if (facts.mandates.some(isOrdered)) return "mandate";
  const said = facts.consents.filter((one) => one.standing === "active").map(({ provisions }) => provisions
    // A denial with a condition is about some records only, so it closes no compartment.
    .filter((one) => !(one.conditional && one.effect === "deny") && isAbout(one) && one.not_before <= facts.nowMs && facts.nowMs < one.not_after &&
      (one.actors === null || one.actors.some((actor) => parties.includes(actor))) &&
      (one.purposes === null || one.purposes.some((each) => asked.includes(each))))
    // The deepest decides, and at one depth a denial.
    .reduce((best, one) => (!best || one.depth > best.depth || (one.depth === best.depth && one.effect === "deny") ? one : best), null)?.effect);
  if (said.includes("deny")) return "denied";
  if (said.includes("permit")) return "consent";
  const isPolicy = !facts.optOut && facts.general.includes(compartment) && facts.policyPurposes.some((one) => asked.includes(one)) &&
    facts.treatments.some((one) => parties.includes(one.institution) && (facts.providers?.includes(one.institution) ?? true) &&
      (one.practitioners?.some((each) => parties.includes(each)) ?? true));
  return isPolicy ? "policy" : "nobody";
}

const OPEN = new Set(["mandate", "consent", "policy"]);

/** @param {Facts} facts @returns {Facts} */
const withoutSelections = (facts) =>
  ({ ...facts, consents: facts.consents.filter(({ provisions }) => !provisions.every((one) => one.conditional && one.effect === "permit")) });

/**
 * What changes for somebody between `before` and `after`: which compartments open and close, for which purposes; and what
 * stays open nevertheless, on which basis.
 * @param {Facts} before @param {Facts} after @param {string[]} parties @param {string[]} [purposes]
 * @returns {{opens: Change[], closes: Change[], stays: Change[]}}
 * @typedef {{compartments: string[], purposes: string[], basis: string}} Change
 */
export function changesFor(before, after, parties, purposes = MAIN_PURPOSES) {
  /** @type {Record<string, Map<string, {compartment: string, purpose: string, basis: string}[]>>} */
  const found = { opens: new Map(), closes: new Map(), stays: new Map() };
  for (const purpose of purposes) {
    for (const compartment of before.compartments) {
      // A permit for selected records, such as one gene, must not conceal that the whole compartment opens or closes.
      const whole = [before, after].map((facts) => basisOf(withoutSelections(facts), parties, compartment, purpose));
      const [was, is] = whole.some((one) => OPEN.has(one)) ? whole : [before, after].map((facts) => basisOf(facts, parties, compartment, purpose));
      if (!OPEN.has(was) && !OPEN.has(is)) continue;
      const [kind, basis] = !OPEN.has(was) ? ["opens", is] : OPEN.has(is) ? ["stays", is] : ["closes", was];
      found[kind].set(`${purpose}/${basis}`, [...(found[kind].get(`${purpose}/${basis}`) ?? []), { compartment, purpose, basis }]);
    }
  }
  const { opens, closes, stays } = found;
  return { opens: together(opens), closes: together(closes), stays: together(stays) };
}

// One change for all purposes with the same compartments.
function together(groups) {
  const merged = new Map();
  for (const group of groups.values()) {
    const compartments = group.map((one) => one.compartment);
    const key = `${compartments}/${group[0].basis}`;
    const known = merged.get(key) ?? { compartments, purposes: [], basis: group[0].basis };
    known.purposes.push(group[0].purpose);
    merged.set(key, known);
  }
  return [...merged.values()];
}
