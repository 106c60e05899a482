// Describes and ranks the reactions of an allergy.

import type { AllergyIntoleranceReaction } from "fhir/r4.js";
import { conceptText, qualified, recordedName, type Formats } from "./datatypes.ts";
import { codes, distinct, fold, join, list, objects, text, type Json } from "./elements.ts";

const SEVERITIES = ["mild", "", "moderate", "severe"];
const ANAPHYLAXIS = "39579001";
const ANAPHYLAXIS_NAME = /(?<!\b(no|not|non|without|keine?|ohne)[ -])\bana(ph|f)[iy]la/;
/** The rank of a severe reaction. Anaphylaxis ranks one higher, whatever severity was recorded. */
export const SEVERE = 3;

/** Returns the reactions of AllergyIntolerance resources, the worst first and each symptom once. */
export function reactionsOf(formats: Formats, allergies: Json[]): { rank: number; text: string }[] {
  const all = allergies.flatMap((allergy) => objects<AllergyIntoleranceReaction>(allergy.reaction)).flatMap((reaction) => {
    const severity = text(reaction.severity);
    const symptoms = list(reaction.manifestation);
    return (symptoms.length ? symptoms : [reaction.description]).map((symptom) => {
      const isAnaphylaxis = codes(symptom).includes(ANAPHYLAXIS) || ANAPHYLAXIS_NAME.test(fold(recordedName(symptom)));
      const name = conceptText(formats, symptom);
      return { name, rank: isAnaphylaxis ? SEVERE + 1 : Math.max(0, SEVERITIES.indexOf(severity)), text: qualified(name, formats.language.code(severity)) };
    });
  }).sort((a, b) => b.rank - a.rank || b.text.length - a.text.length);
  const seen = new Set<string>();
  return all.filter(({ name }) => !seen.has(fold(name)) && seen.add(fold(name)));
}

export const reactionsText = (formats: Formats, allergies: Json[]): string => join(distinct(reactionsOf(formats, allergies).map((reaction) => reaction.text)));
