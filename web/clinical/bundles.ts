// Describes a Bundle that is stored as one record, such as a day of readings from a patient's devices.

import { objects, select, type Json } from "./elements.ts";
import { typeOf } from "./references.ts";

/** Returns the resources of some type in a Bundle. Any other resource has none. */
export const bundled = (resource: Json, type?: string): Json[] =>
  (typeOf(resource) === "Bundle" ? objects(select(resource, "entry.resource")).filter((member) => !type || typeOf(member) === type) : []);

/** Returns whether a Bundle has only observations and their summary. */
export const isReadings = (resource: Json): boolean =>
  resource.type === "collection" && bundled(resource).length > 0 && bundled(resource).every((member) => ["Composition", "Observation"].includes(typeOf(member)));
