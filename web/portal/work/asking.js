// Asking a patient: what is proposed to them, and where they decide on it.

import { Institution } from "../../client/institutions.js";
import { nodeAddress } from "../parts/node.js";

/** So long the patient is asked to let the institution read, as their own page offers it (pages/sharing-form.js). */
export const DAYS = 30;

/** For what somebody may ask to read, the usual first. An emergency is declared, and not asked for. */
export const PURPOSES = ["TREAT", "HPAYMT", "HRESCH"];
export const EMERGENCY = "BTG";

const coded = (system, code) => ({ coding: [{ system, code }] });
const HL7 = "http://terminology.hl7.org/CodeSystem";

/**
 * A consent as FHIR has it: the institution may read the general records, or all of them.
 * @param {import("../shift/shift.js").Shift} shift @param {string} patient @param {string} purpose @param {number} untilMs
 */
export const proposalOf = ({ institution }, patient, purpose, untilMs, includesSensitive = false) => ({
  resourceType: "Consent",
  status: "proposed",
  scope: coded(`${HL7}/consentscope`, "patient-privacy"),
  category: [coded("http://loinc.org", "59284-0")],
  patient: { reference: `Patient/${patient}` },
  policyRule: coded(`${HL7}/v3-ActCode`, "OPTIN"),
  provision: {
    type: "permit",
    period: { end: new Date(untilMs).toISOString().slice(0, 10) },
    actor: [{ role: coded(`${HL7}/v3-ParticipationType`, "IRCP"), reference: { reference: `Organization/${institution}` } }],
    purpose: [{ system: `${HL7}/v3-ActReason`, code: purpose }],
    securityLabel: [{ system: "urn:consilium:record-class", code: includesSensitive ? "all" : "general" }],
  },
});

/**
 * Where the patient decides: the portal of the institution that enrolled them, where their wallet is, else this one.
 * @param {import("../shift/shift.js").Shift} shift @param {string} patient @param {string} purpose
 */
export async function linkFor({ session, institution }, patient, purpose) {
  const path = `#/sharing/allow/${institution}/${purpose}`;
  try {
    const { sponsor } = await session.state("identity", patient);
    const { portal } = sponsor === institution ? { portal: "" } : await new Institution(session, sponsor).call("node.status", {});
    if (/^https?:\/\//.test(portal)) return `${portal}${path}`;
  } catch {
    // it has no portal, or does not answer
  }
  return `${nodeAddress()}/${path}`;
}
