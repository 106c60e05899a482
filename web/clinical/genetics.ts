// Recognizes genetic results (HL7 Genomics Reporting). Their components describe one finding, and are not separate results.

import { recordedName } from "./datatypes.ts";
import { codes, join, loincCode, objects, text, type Json } from "./elements.ts";
import { typeOf } from "./references.ts";
import type { Measurement } from "./results.ts";

const GENE_STUDIED = "48018-6";
const REPORT_CODES = ["51969-4", "81247-9"];

export function isGenetic(resource: Json): boolean {
  if (!["DiagnosticReport", "Observation"].includes(typeOf(resource))) return false;
  return codes(resource.category).includes("GE") || REPORT_CODES.includes(loincCode(resource.code))
    || objects(resource.component).some(({ code }) => loincCode(code) === GENE_STUDIED);
}

/** Returns the name of the gene that an observation is about, or "". */
export const geneOf = (resource: Json): string =>
  recordedName(objects(resource.component).find(({ code }) => loincCode(code) === GENE_STUDIED)?.valueCodeableConcept);

/** Returns the references to the observations from which a genetic result is derived, such as a phenotype's genotype. */
export const geneticSources = (resource: Json): Json[] =>
  (isGenetic(resource) ? objects(resource.derivedFrom).filter(({ reference }) => text(reference).startsWith("Observation/")) : []);

/** Returns the components that state the finding of a genetic observation without a value of its own. */
function findings(resource: Json, components: Measurement[]): Measurement[] {
  const ownCodes = codes(resource.code);
  const restated = components.filter(({ code }) => codes(code).some((value) => ownCodes.includes(value)));
  return restated.length ? restated : components.filter(({ code }) => !codes(code).includes("conclusion-string"));
}

/** Returns the finding as one value. */
export const geneticFinding = (resource: Json, components: Measurement[]): string =>
  (isGenetic(resource) ? join(findings(resource, components).map(({ value }) => value)) : "");
