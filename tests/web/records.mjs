// Puts resources into words, as the portal does: a list of {fullUrl, resource} on standard input; on standard output, for each
// language, what each says, and which series there are to draw.
import { readFileSync } from "node:fs";

/** @type {any} */ (globalThis).document = { documentElement: {} };
Object.defineProperty(globalThis, "navigator", { value: { languages: ["en-US", "de-DE"] } }); // whatever this machine speaks
const portal = (name) => import(new URL(`../../web/portal/${name}.js`, import.meta.url));
const { setLanguage } = await portal("parts/language");
const { factsOf } = await portal("pages/records-facts");
const { wordsOf, dateOf, measured, unitOf } = await portal("pages/records-words");
const { seriesOf } = await portal("pages/records-series");

const entries = JSON.parse(readFileSync(0, "utf8"));
const facts = entries.map(({ resource, fullUrl }) => factsOf(resource, fullUrl));
const named = new Map(facts.flatMap((one) => one.names.map((name) => [name, one])));
const said = {};
for (const language of ["en", "de"]) {
  setLanguage(language);
  said[language] = facts.map((one) => ({ date: one.date && dateOf(one.date), ...wordsOf(one, (reference) => named.get(reference)) }));
}
const series = seriesOf(facts).map(({ name, series: all }) => ({ name,
  series: all.map(({ unit, points }) => ({ unit: unitOf(unit), values: points.map(({ value }) => value && Math.round(value * 100) / 100) })) }));
const table = seriesOf(facts).flatMap((plot) => plot.series).flatMap(({ points }) => points.map(({ quantity }) => measured(quantity)));
console.log(JSON.stringify({ said, series, table }));
