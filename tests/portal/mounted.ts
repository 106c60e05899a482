// Mounts the chart's components with given records and without a network (mounted.py).

import type { Session } from "../../web/client/session.js";
import { parseFhir } from "../../web/clinical/index.ts";
import { savedPage } from "../../web/portal/chart/saved-page.ts";
import "../../web/portal/chart/view.ts";
import "../../web/portal/chart/workspace/workspace.ts";
import { addTexts, setLanguage } from "../../web/portal/parts/language.js";
import { ClinicianSource } from "../../web/portal/records/clinician-source.ts";
import { ChartSource, type Reader, type SourceRecord } from "../../web/portal/records/source.ts";
import type { Shift } from "../../web/portal/shift/shift.js";
import { texts } from "../../web/portal/work/index.js";

addTexts(texts);

interface Input {
  json: string;
  fullUrl: string;
  source: string;
  confirmed: boolean;
  categories: string[];
}

const RECORDED_MS = Date.parse("2026-12-21T12:00:00Z");
const INSTITUTIONS = [{ institution: "riverside", name: "Riverside" }, { institution: "oak", name: "Oak Clinic" }];
const session = {
  identity: "reader",
  rpc: { call: async () => ({ name: "Riverside", validators: INSTITUTIONS }) },
  state: async () => null,
} as unknown as Session;

class FixedWalletSource extends ChartSource {
  protected async load(): Promise<void> {}
  protected async watch(): Promise<void> {}
}

class FixedClinicianSource extends ClinicianSource {
  protected override async load(): Promise<void> {}
  protected override async watch(): Promise<void> {}
}

let source: ChartSource;

function add(inputs: Input[]): Promise<void> {
  const added = inputs.map(({ json, ...rest }, index): SourceRecord => ({
    ...rest, resource: parseFhir(json) as SourceRecord["resource"], recordId: `r${source.records.length + index}`,
    recordedMs: RECORDED_MS, mediaType: "application/fhir+json", isFhir: true,
  }));
  source.records = [...source.records, ...added];
  return source.refresh();
}

/** Resolves after lit has rendered, which it does in microtasks. */
const rendered = () => new Promise((resolve) => setTimeout(resolve));

async function mount(inputs: Input[], reader: Reader, tab: string, language: string): Promise<void> {
  setLanguage(language);
  source = reader === "clinician" ? new FixedClinicianSource({ session, institution: "clinic", recordNumberSystems: [], fhir: { base: "/fhir" } } as unknown as Shift, "patient", "TREAT")
    : new FixedWalletSource(reader, session, "patient", "TREAT");
  source.scope = { general: "all", sensitive: "all" };
  await add(inputs);
  const view = Object.assign(document.createElement(reader === "clinician" ? "cs-workspace" : "cs-chart-view"), { source, tab, hasTabs: reader !== "patient" || tab !== "summary" });
  document.querySelector(".page")?.replaceChildren(view);
  await rendered();
}

/** Expands everything that matches a selector, including what that reveals. */
async function expand(selector: string): Promise<void> {
  for (let found = document.querySelectorAll<HTMLElement>(selector); found.length; found = document.querySelectorAll(selector)) {
    for (const element of found) element.click();
    await rendered();
    await rendered(); // A toggle event is a task of its own.
  }
}

/** Adds the document with which two providers have linked the patient's accounts. */
function addLink(): Promise<void> {
  const original = new TextEncoder().encode('{"format":"consilium-provider-link"}');
  source.records = [...source.records, { ...source.records[0], resource: { resourceType: "Binary" }, recordId: "link", isFhir: false, original }];
  return source.refresh();
}

/** Lets a doubtful match become a link while a chart is open, and returns each state of its warning and its number of records. */
async function statesDuringLink(): Promise<[boolean, number][]> {
  const origin = { url: "urn:consilium:origin", extension: [{ url: "record", valueString: "r0" }] };
  const entry = [{ resource: { resourceType: "AllergyIntolerance", meta: { extension: [origin] } }, search: { mode: "match" } }];
  const doubt = { exchange: { doubtful: ["Oak Clinic"], not_searched: [], is_unasked: false } };
  let isLinked = false;
  const fhir = {
    base: "/fhir",
    get: async () => ((isLinked = true), { mark: "before", connected: true, outdated: false }),
    post: async () => ({ mark: isLinked ? "after" : "before", scope: { general: "all", sensitive: "none" }, ...(!isLinked && doubt) }),
    ask: async () => ({ resource: { entry: isLinked ? entry : [] } }),
  };
  const chart = new ClinicianSource({ session, fhir } as unknown as Shift, "patient", "TREAT", true);
  const [states, { promise, resolve }] = [[] as [boolean, number][], Promise.withResolvers<void>()];
  const unsubscribe = chart.subscribe(() => {
    states.push([Boolean(chart.exchange), chart.records.length]);
    if (!chart.exchange) resolve();
  });
  await promise;
  unsubscribe();
  return states;
}

Object.assign(globalThis, {
  mount, expand, add, addLink, statesDuringLink,
  change: (fields: Partial<ChartSource>) => Object.assign(source, fields).refresh(),
  saved: () => savedPage(source, { title: "Saved chart", withSensitive: true }),
});
