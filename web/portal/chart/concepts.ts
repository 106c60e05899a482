// Finds the CodeableConcept that names a record's medication or allergen.

import { type Json, object } from "../../clinical/elements.ts";
import type { ChartRecord } from "../../clinical/index.ts";
import { References } from "../../clinical/references.ts";

/** Returns a function that gives a record's concept, or an empty object. It follows a reference to a Medication in `records`. */
export function conceptFinder(records: readonly ChartRecord[]): (record: ChartRecord) => Json {
  const references = new References(records);
  return (record) => {
    const { code, medicationCodeableConcept, medicationReference } = object(record.resource);
    return object(code ?? medicationCodeableConcept ?? references.resolve(record, medicationReference)?.resource.code);
  };
}
