// Describes resources for a patient, as the portal does. It reads a list of {fullUrl, resource} from standard input, and prints
// their descriptions in each language, and their series.
import { readFileSync } from "node:fs";
import { buildChart } from "../../web/clinical/index.ts";

const records = JSON.parse(readFileSync(0, "utf8")).map((entry, index) =>
  ({ ...entry, recordId: String(index), source: "hospital", recordedMs: 0, confirmed: true }));
const [en, de] = ["en-US", "de-DE"].map((locale) => buildChart(records, { locale, audience: "patient", timeZone: "UTC" }));
const describe = (chart) => records.map(({ recordId }) => {
  const { date, typeLabel, title, value, warnings, facts } = chart.entry(recordId);
  return { date: date?.day ?? "", kind: typeLabel, title, value, warnings: warnings.map(({ text }) => text), lines: facts.map(({ label, text }) => [label, text]) };
});
const series = en.series.filter(({ plottable }) => plottable).map(({ title, unit, points }) =>
  ({ title, unit, values: points.map(({ value }) => value && Math.round(value * 100) / 100) }));
const table = de.series.flatMap(({ points }) => points.map(({ text }) => text));
console.log(JSON.stringify({ said: { en: describe(en), de: describe(de) }, series, table }));
