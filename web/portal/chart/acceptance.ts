// Lets a treating clinician accept a delivery of unconfirmed records for her institution (gateway/shared/charts/acceptance.py).

import { html, nothing } from "lit";
import { record } from "../../client/notes.js";
import { actionButton } from "../parts/action-button.ts";
import { t } from "../parts/language.js";
import { authorOf, newIdentifier } from "../referrals/resources.ts";
import type { ClinicianSource } from "../records/clinician-source.ts";
import { type ChartContext, contextOf, isSensitive, type PortalRecord } from "./context.ts";
import type { ChartExtension, ChartPage, PanelValues } from "./extensions.ts";
import { entryList } from "./lists.ts";

export const ACCEPTANCE_PANEL = "accept";
/** These come before the other records, the last one first. */
const FIRST_KINDS = ["problems", "medications", "allergies"];

/** Every colleague can read an acceptance, so it must not name a sensitive record. */
const isAcceptable = (candidate: PortalRecord): boolean => !candidate.confirmed && !isSensitive(candidate) && candidate.resource.resourceType !== "Patient";

/** Returns the records that a clinician can accept, grouped by their author and the time at which they arrived. */
export const deliveriesOf = ({ records }: ClinicianSource): PortalRecord[][] =>
  [...Map.groupBy(records.filter(isAcceptable), ({ source, recordedMs }) => `${source} ${recordedMs}`).values()];

/** An acceptance counts only in the account of its records, which may be merged or linked with the open one. */
async function accountOf({ session }: ClinicianSource, recordId: string): Promise<string> {
  const { compartment } = await session.state("record", recordId);
  return (await session.state("compartment", compartment)).patient;
}

export function acceptance(page: ChartPage): ChartExtension {
  /** A retry sends the same bytes, which the endpoint records only once. */
  const sentResources = new WeakMap<PanelValues, object>();
  let described: (ChartContext & { records: unknown }) | undefined;

  async function accept(values: PanelValues): Promise<void> {
    const recordIds = values.records.split(",");
    const resource = sentResources.get(values) ?? {
      resourceType: "Basic", extension: recordIds.map((valueString) => ({ url: "urn:consilium:acceptance", valueString })), identifier: newIdentifier(),
      code: { text: "Accepted records" }, subject: { reference: `Patient/${await accountOf(page.source, recordIds[0])}` }, author: authorOf(page.shift), created: new Date().toISOString().slice(0, 10),
    };
    sentResources.set(values, resource);
    const isAnchored = await record(page.shift.fhir, resource, page.source.purpose);
    await page.source.refresh();
    const hasUnconfirmed = page.source.records.some(({ recordId, confirmed }) => !confirmed && recordIds.includes(recordId));
    page.closePanel(ACCEPTANCE_PANEL, t(!isAnchored ? "entry.later" : hasUnconfirmed ? "accept.partly" : "accept.done"));
  }

  /** Shows the records as they were when the panel opened, so that a later arrival is never accepted unseen. */
  function panel(values: PanelValues): unknown {
    const recordIds = new Set(values.records.split(","));
    if (described?.records !== page.source.records) described = { records: page.source.records, ...contextOf(page.source, page.source.records, false), mergesOutside: true };
    const context = described;
    const entries = context.chart.entriesWhere(({ recordId }) => recordIds.has(recordId));
    if (!entries.length) return html`<p>${t("accept.gone")}</p>`;
    const [{ source, recorded }] = entries;
    const people = context.chart.entriesWhere((other) => other.source === source && other.resource.resourceType === "Patient");
    return html`<p>${t("accept.effect", { institution: context.sourceName(source), date: recorded.day })}</p>
      ${page.source.hasWriteBasis ? nothing : html`<p class="chart-notice">${t("accept.noBasis")}</p>`}
      ${entryList(context, [...people, ...entries.filter(({ nested }) => !nested).toSorted((a, b) => FIRST_KINDS.indexOf(b.category) - FIRST_KINDS.indexOf(a.category))])}
      ${page.source.hasWriteBasis ? actionButton({ label: t("accept.submit", { count: entries.length }), style: "primary", run: () => accept(values) }) : nothing}`;
  }

  return { actions: () => (page.source.rolePurpose ? [] : [{ id: ACCEPTANCE_PANEL, label: t("accept.title"), isHidden: true, panel }]) };
}
