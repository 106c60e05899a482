// Recognizes advance directives and resuscitation decisions, which sources record in four resource types.
// `formats/clinical/directives.py` follows the same rules.

import { conceptText, qualified, recordedName, type Formats } from "./datatypes.ts";
import { codes, distinct, fold, join, list, objects, select, text, type Json } from "./elements.ts";
import { typeOf } from "./references.ts";

/** The scope and the categories of a Consent that is an advance directive. */
const CONSENT_CODES = ["adr", "acd", "dnr", "hcd", "polst", "75320-2", "42348-3"];
/** SNOMED CT's resuscitation status with its two values, and ICD-10-CM's "do not resuscitate". */
const RESUSCITATION_CODES = ["304251008", "304252001", "304253006", "Z66"];
const RESUSCITATION_NAME = new RegExp("\\b(dnr|dnar|dnacpr|full code|code status|resuscitation status|do not (attempt )?resuscitat\\w+"
  + "|not for (attempted )?(cardiopulmonary )?resuscitation|nicht reanimieren|keine (reanimation|wiederbelebung)|reanimationsstatus)\\b");
const PROVISION_DEPTH_MAX = 8;

const isAboutResuscitation = (concept: unknown) =>
  codes(concept).some((code) => RESUSCITATION_CODES.includes(code)) || RESUSCITATION_NAME.test(fold(recordedName(concept)));

/** Returns whether a resource is an advance directive, a resuscitation decision, or an order not to perform a procedure. */
export function isDirective(resource: Json): boolean {
  const type = typeOf(resource);
  if (type === "Consent") {
    const concepts = [...list(resource.scope), ...list(resource.category), ...select(resource, "provision.code")];
    return codes(concepts).some((code) => CONSENT_CODES.includes(code)) || concepts.some(isAboutResuscitation);
  }
  if (type === "ServiceRequest" && resource.doNotPerform && resource.doNotPerform !== "false") return true;
  return ["ServiceRequest", "Condition", "Observation"].includes(type) && [resource.code, resource.valueCodeableConcept].some(isAboutResuscitation);
}

/** Returns the treatments that the provisions of a Consent name, each with its decision. */
export function provisionsText(formats: Formats, parent: Json, depth = 0): string {
  if (depth >= PROVISION_DEPTH_MAX) return formats.language.phrase("unreadable");
  return join(objects(parent.provision).flatMap((provision) => {
    const names = join(distinct(list(provision.code).map((concept) => conceptText(formats, concept))));
    const type = text(provision.type);
    const decision = type === "deny" || type === "permit" ? formats.language.phrase(`provision.${type}`) : type;
    return [names && qualified(names, decision), provisionsText(formats, provision, depth + 1)];
  }), "; ");
}
