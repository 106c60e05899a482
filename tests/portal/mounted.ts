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

Object.assign(globalThis, {
  mount, expand, add,
  change: (fields: Partial<ChartSource>) => Object.assign(source, fields).refresh(),
  saved: () => savedPage(source, { title: "Saved chart", withSensitive: true }),
});
