// Builds charts with the clinical layer. Standard input has a list of {records, options, queries}, and standard output gets
// everything that each chart provides. Each record is replaced by its source text.
import { readFileSync } from "node:fs";
import { buildChart, listedEntries, parseFhir, stringifyFhir } from "../../web/clinical/index.ts";
import { reportsOf } from "../../web/clinical/imaging.ts";
import { medicationChanges } from "../../web/clinical/medication-changes.ts";

// The pages receive records from a worker, so the recorded digits must survive a structured clone.
const charts = structuredClone(parseFhir(readFileSync(0, "utf8"))).map(({ records, options, queries = [] }) => {
  const chart = buildChart(records, options);
  const ids = (entries) => entries.map(({ recordId }) => recordId);
  return {
    ...chart,
    order: ids(chart.entries),
    entries: records.map(({ recordId }) => chart.entry(recordId)),
    found: queries.map((query) => ids(chart.search(query))),
    medicationRows: chart.medications.current.map((item) => listedEntries(item).length),
    changes: options.sinceMs && medicationChanges(chart, options.sinceMs, options).map(({ kind, after }) => [kind, after.title]),
    studyReports: chart.entries.filter(({ type }) => type === "ImagingStudy").map((study) => ids(reportsOf(chart, study))),
    results: ids(chart.category("results")),
  };
});
console.log(JSON.stringify(charts, (key, value) => (key === "record" ? stringifyFhir(value.resource, 1) : value)));
