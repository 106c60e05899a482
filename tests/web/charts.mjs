// Reads a chart as the clinicians' page does: on standard input the answers of an endpoint, by what is asked; on standard
// output what was asked in turn, each entry, and what stands on top.
import { readFileSync } from "node:fs";

/** @type {any} */ (globalThis).document = { documentElement: {} };
const portal = (name) => import(new URL(`../../web/portal/${name}.js`, import.meta.url));
const { idIn, personOf } = await portal("work/chart-source");
const { clinicianSource } = await import("../../web/portal/records/clinician-source.ts");

const { patient, first, pages, typed, people } = JSON.parse(readFileSync(0, "utf8"));
const asked = [];
const fhir = {
  base: "https://example.org/fhir",
  async post(path, body, headers) {
    asked.push({ path, purpose: headers["Purpose-Of-Use"] });
    return { mark: "1", scope: { general: "all", sensitive: "none" }, sensitive: [], releasable: [], large: [] };
  },
  async ask(method, path, { headers }) {
    asked.push({ path, purpose: headers["Purpose-Of-Use"] });
    return { resource: path.includes("_type=") ? first : pages[path.startsWith("http") ? Number(path.at(-1)) : 0] };
  },
};
const source = clinicianSource({ fhir }, patient, "HPAYMT");
await source.whenLoaded();
if (source.failure) throw source.failure;
const about = ({ recordId, source, recordedMs, confirmed, resource }) =>
  ({ record: recordId, author: source, recordedMs, isConfirmed: confirmed, title: (resource.code ?? resource.name[0]).text });
const said = { asked, total: source.progress.total, entries: source.records.map(about), ids: typed.map(idIn), people: people.map(personOf) };
process.stdout.write(JSON.stringify(said), () => process.exit()); // The source would keep polling.
