// Summarises the gateway's answer to an 837: the syntax errors of its TA1 and 999, and each claim's status in its 277CA.

import { t } from "consilium-web/portal/parts/language.js";

export interface AcknowledgedClaim {
  number: string;
  patient: string;
  isAccepted: boolean;
  message: string;
}

export interface Acknowledgments {
  errors: string[];
  claims: AcknowledgedClaim[];
}

/** An ISA segment has a fixed length, and its last character is the segment terminator. */
const ISA_CHARS = 106;

function segmentsOf(text: string): string[][] {
  return text.split(text[ISA_CHARS - 1]).map((segment) => segment.trim().split(text[3]));
}

function syntaxErrors(segments: string[][]): string[] {
  let place = { segment: "", position: "" };
  return segments.flatMap(([id, ...elements], index) => {
    if (id === "IK3") place = { segment: elements[0], position: elements[1] };
    if (id === "IK3" && segments[index + 1]?.[0] !== "IK4") return t("upload.error.segment", { ...place, code: elements[3] });
    if (id === "IK4") return t("upload.error.element", { ...place, element: String(parseInt(elements[0], 10)).padStart(2, "0"), code: elements[2] });
    if (id === "TA1" && elements[3] === "R") return t("upload.error.envelope", { segment: id, code: elements[4] });
    if (id === "IK5" && elements[0] === "R") return t("upload.error.transaction", { code: elements.slice(1).join(", ") });
    if (id === "AK9" && elements.length > 4) return t("upload.error.envelope", { segment: id, code: elements.slice(4).join(", ") });
    return [];
  });
}

function claimStatuses(segments: string[][]): AcknowledgedClaim[] {
  const claims: AcknowledgedClaim[] = [];
  let [isPatientLevel, patient] = [false, ""];
  for (const [id, ...elements] of segments) {
    if (id === "HL" || id === "SE") isPatientLevel = elements[2] === "PT";
    if (!isPatientLevel) continue;
    if (id === "NM1") patient = [elements[3], elements[2]].filter(Boolean).join(" ");
    if (id === "TRN") claims.push({ number: elements[1], patient, isAccepted: false, message: "" });
    if (id === "STC") Object.assign(claims.at(-1) ?? {}, { isAccepted: elements[2] === "WQ", message: elements[11] ?? "" });
  }
  return claims;
}

export function readAcknowledgments(text: string): Acknowledgments {
  const segments = text.startsWith("ISA") ? segmentsOf(text) : [];
  return { errors: syntaxErrors(segments), claims: claimStatuses(segments) };
}
