// The clinical layer turns FHIR R4 resources into display data. It uses neither the DOM nor the network.
//
//   const chart = buildChart(records, { locale: "en-GB", audience: "patient" });
//   for (const item of chart.medications.current) console.log(item.title, item.value, item.date.day);

import type { Chart, ChartRecord, DisplayOptions, Entry } from "./types.ts";

export { parseFhir, stringifyFhir } from "./json.ts";
export type * from "./types.ts";

/** Describes and reconciles the records that a reader may see. It does not throw, whatever the resources contain. */
export declare function buildChart<R extends ChartRecord>(records: readonly R[], options: DisplayOptions): Chart<R>;

/** Describes one resource without a chart. Only references to contained resources resolve. */
export declare function describeResource(resource: unknown, options: DisplayOptions): Entry;

/** Returns the current name of a Patient, Practitioner or RelatedPerson, or "". */
export declare function personName(resource: unknown): string;
