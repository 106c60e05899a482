// Prints each kind of record with a US Core profile that the portal writes.
import { readFileSync } from "node:fs";
import { registerHooks } from "node:module";
import { documentOf } from "../../web/client/notes.js";
import { loadSodium } from "../../web/client/sodium.js";
import type { Draft } from "../../web/portal/uploads/draft.ts";
import { MEASUREMENTS } from "../../web/portal/uploads/measurements.ts";

// The builders' other imports need a browser, so each name that they import becomes a function that returns a text.
const BUILDERS = /\/(resources|reports|measurements|draft|new-entry|vital-signs|code-suggestions|allergy-confirmation)\.ts$/;
registerHooks({
  resolve(name, context, next) {
    if (!context.parentURL?.includes("/web/portal/") || BUILDERS.test(name) || name.startsWith("../../")) return next(name, context);
    const line = readFileSync(new URL(context.parentURL), "utf8").split("\n").find((text) => text.endsWith(`from "${name}";`) && !text.startsWith("import type"));
    const names = line?.match(/\w+(?=,| \})/g) ?? [];
    return next(`data:text/javascript,${names.map((member) => `export function ${member}() { return "Text"; }`).join("")}`, context);
  },
});
Object.assign(globalThis, { customElements: { define: () => undefined } });
const { KINDS } = await import("../../web/portal/chart/new-entry.ts");
const { confirmationOf } = await import("../../web/portal/chart/allergy-confirmation.ts");
const { addressed, authorOf, letterOf, newIdentifier } = await import("../../web/portal/referrals/resources.ts");
const { recordsOf } = await import("../../web/portal/uploads/resources.ts");

await loadSodium();
const id = "ab".repeat(16);
const values = { title: "Rash", text: "Since Monday", date: "2026-03-10", time: "", value: "70", systolic: "128", diastolic: "82" };
const drafts = [
  { kind: "allergy", values, category: "general" },
  { kind: "note", values },
  ...Object.entries(MEASUREMENTS).flatMap(([measurement, { units }]) => units.map(({ code }) => ({ kind: "measurement", values: { ...values, measurement, unit: code } }))),
];
const uploads = drafts.flatMap((draft) => recordsOf({ id, ...draft } as Draft, id, [])).map(({ payload }) => JSON.parse(new TextDecoder().decode(payload)));
const shift = { practitioner: id, name: "Dr Lee", session: { identity: id }, who: { practitioner: id, name: "Dr Lee" } } as never;
const patient = { reference: `Patient/${id}` };
const entryValues = {
  ...values, measurement: "pressure", unit: "mm[Hg]", test: "4548-4", priority: "urgent", reason: "Thirst", specialty: "Cardiology",
  pulse: "72", breathing: "14", oxygen: "97", temperature: "37", weight: "70", height: "170", glucose: "90",
  substance: "Latex", reaction: "Hives", criticality: "high", diagnosis: "Asthma", certainty: "provisional",
};
const entries = Object.values(KINDS).flatMap((kind) => kind.resource(entryValues, patient, authorOf(shift), new Date().toISOString()))
  .map((resource) => ({ ...resource, identifier: newIdentifier() }));
const staffRecords = [
  ...entries,
  ...addressed(shift, entries[1] as never, { performer: [{ display: "North" }] } as never, "Please see her.").filter(({ resourceType }) => resourceType !== "Task"),
  letterOf(shift, "reply", patient, { reference: `ServiceRequest/${id}` }, "Seen."),
  confirmationOf({ shift, patient: id } as never, { resource: uploads[0], categories: [] } as never, "high"),
];
console.log(JSON.stringify([documentOf(id, { practitioner: id, name: "Dr Lee" }, { id, text: "Well.", kept_ms: 0 } as never), ...uploads, ...staffRecords]));
