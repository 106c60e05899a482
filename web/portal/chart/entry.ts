// Expandable lines. `<cs-entry>` shows one record, and `<cs-item>` shows all records about one medication, allergy or problem.

import { html, nothing, type TemplateResult } from "lit";
import { reportsOf } from "../../clinical/imaging.ts";
import { listedEntries, stringifyFhir } from "../../clinical/index.ts";
import { t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { save } from "../pages/records-saving.js";
import type { ClinicianSource } from "../records/clinician-source.ts";
import "../records/unconfirmed-actions.ts";
import "../records/withhold.ts";
import type { ChartContext, PortalEntry, PortalItem } from "./context.ts";
import { attachments } from "./attachments.ts";
import { entryFacts, entryHeading, itemHeading, resultTable, sourceText, type Markup } from "./lines.ts";
import { studyButtons } from "./studies.ts";

/** A line that renders its details only while it is expanded, because a chart has thousands of lines. */
class Expandable extends Part {
  static override properties = { context: { attribute: false }, isOpen: { state: true } };
  declare context: ChartContext;
  declare isOpen: boolean;

  protected disclosure(heading: unknown, details: () => unknown): TemplateResult {
    const toggled = (event: Event) => (this.isOpen = (event.target as HTMLDetailsElement).open);
    return html`<details class="line" @toggle=${toggled}><summary>${heading}</summary>
      ${this.isOpen ? html`<div class="details">${details()}</div>` : nothing}</details>`;
  }
}

class EntryElement extends Expandable {
  static override properties = { ...Expandable.properties, entry: { attribute: false } };
  declare entry: PortalEntry;

  override render(): TemplateResult {
    const { context, entry } = this;
    return html`${this.disclosure(entryHeading(context, entry), () => entryDetails(context, entry, Boolean(entry.value) || entry.results.some((row) => row.readable !== row.value)))}
      ${entry.value ? nothing : resultTable(entry, false)}${lineActions(context, [entry])}`;
  }
}
customElements.define("cs-entry", EntryElement);

class ItemElement extends Expandable {
  static override properties = { ...Expandable.properties, item: { attribute: false } };
  declare item: PortalItem;

  override render(): TemplateResult {
    const { context, item } = this;
    // An unconfirmed dispense in a confirmed line has its own buttons in the details.
    const entries = item.entries.filter((entry) => entry.confirmed || entry === item.entry);
    return html`${this.disclosure(itemHeading(context, item), () => itemDetails(context, item))}${lineActions(context, entries)}${context.itemActions?.(item)}`;
  }
}
customElements.define("cs-item", ItemElement);

/** Renders the records of a reconciled item, each with its source. */
export function itemDetails(context: ChartContext, item: PortalItem): TemplateResult {
  const listed = listedEntries(item);
  return listed.length === 1 ? entryDetails(context, listed[0], true)
    : html`<ul class="lines">${listed.map((entry) => html`<li><cs-entry .context=${context} .entry=${entry}></cs-entry></li>`)}</ul>`;
}

class Disclosure extends Expandable {
  static override properties = { ...Expandable.properties, heading: { attribute: false }, content: { attribute: false } };
  /** A name, or the whole content of the line. */
  declare heading: string | TemplateResult;
  declare content: () => unknown;

  override render(): TemplateResult {
    return this.disclosure(typeof this.heading === "string" ? html`<span class="name-of">${this.heading}</span>` : this.heading, this.content);
  }
}
customElements.define("cs-disclosure", Disclosure);

class FhirSource extends Expandable {
  static override properties = { ...Expandable.properties, entry: { attribute: false } };
  declare entry: PortalEntry;

  override render(): TemplateResult {
    const { entry } = this;
    const toggled = (event: Event) => (this.isOpen = (event.target as HTMLDetailsElement).open);
    const download = () => save(entry.record.original ?? stringifyFhir(entry.record.resource, 2), "application/fhir+json", `${entry.type}-${entry.recordId.slice(0, 8)}`);
    return html`<details class="fhir" ?open=${entry.incomplete} @toggle=${toggled}><summary>${t("chart.fhir")}</summary>
      ${this.isOpen ? html`${sourceText(entry)}<button class="link" @click=${download}>${t("chart.fhir.save")}</button>` : nothing}</details>`;
  }
}
customElements.define("cs-source", FhirSource);

/** Renders what must be reachable without expanding a line: links to prescriptions, and the decision on an unconfirmed record. */
function lineActions(context: ChartContext, entries: PortalEntry[]): unknown[] {
  return entries.map((entry) => {
    const { link } = entry.record;
    if (link) return html`<p class="linked"><a href=${link.href}>${link.label()}</a> <span class="soft">${link.state()}</span></p>`;
    return entry.confirmed || context.mergesOutside ? nothing : html`<cs-unconfirmed-actions .source=${context.source} .record=${entry.record}></cs-unconfirmed-actions>`;
  });
}

/** Renders the records that belong to a record: the members of a panel, or what was recorded during an encounter. */
function related(context: ChartContext, entry: PortalEntry): Markup {
  const { chart } = context;
  const isEncounter = entry.category === "encounters";
  const members = isEncounter
    ? chart.entries.filter((other) => other.encounterId === entry.recordId && !other.nested)
    : [...new Set(entry.results.map((row) => row.recordId))].flatMap((id) => chart.entry(id) ?? []);
  const others = members.filter((other) => other !== entry);
  if (!others.length) return nothing;
  return html`<p class="caption">${t(isEncounter ? "chart.during" : "chart.members")}</p>
    <ul class="lines">${others.map((other) => entryLine(context, other))}</ul>`;
}

/** Renders the reports of an imaging study in full, so that they can be read beside its images. */
function studyReports(context: ChartContext, entry: PortalEntry): unknown {
  if (entry.type !== "ImagingStudy") return nothing;
  const reports = reportsOf(context.chart, entry);
  if (!reports.length) return html`<p class="soft">${t("chart.noReport")}</p>`;
  return html`<ul class="lines">${reports.map((report) => html`<li><div class="heading">${entryHeading(context, report)}</div>
    <div class="details">${resultTable(report)}${attachments(context, report)}${entryFacts(report)}</div></li>`)}</ul>`;
}

/** Renders the details of a record. Its FHIR source comes last, and is expanded only if the description is incomplete. */
export function entryDetails(context: ChartContext, entry: PortalEntry, withResults: boolean): TemplateResult {
  const { isFhir, link } = entry.record;
  const source = context.source as ClinicianSource;
  const isForStaff = source.reader === "clinician" && !source.rolePurpose && !link && !entry.voided;
  const isEditable = isForStaff && entry.source === source.shift.institution;
  const mayBeMisfiled = isForStaff && entry.type !== "Patient" && !entry.record.isPatientSupplied;
  return html`${withResults ? resultTable(entry) : nothing}${studyButtons(context, entry)}${studyReports(context, entry)}
    ${attachments(context, entry)}${entryFacts(entry)}${related(context, entry)}
    ${isFhir ? html`<cs-source .entry=${entry}></cs-source>` : nothing}
    ${isEditable ? html`<p class="erase"><a href="#/correct/${source.patient}/${entry.recordId}">${t("chart.edit")}</a></p>` : nothing}
    ${mayBeMisfiled ? html`<p class="erase"><a href="#/move/${source.patient}/${entry.recordId}">${t("chart.move")}</a></p>` : nothing}
    ${context.audience === "patient" && context.source.reader !== "relative" && !link ? html`<p class="erase">
      ${entry.record.isPatientSupplied ? nothing : html`<a href="#/corrections/${entry.recordId}">${t("chart.correct")}</a> · `}
      <a href="#/erase/${entry.recordId}">${t("records.erase")}</a></p>
      <cs-withhold .source=${context.source} .entry=${entry}></cs-withhold>` : nothing}`;
}

/** Renders a record as a list item. */
export function entryLine(context: ChartContext, entry: PortalEntry): TemplateResult {
  if (!context.isStatic) return html`<li data-record=${entry.recordId}><cs-entry .context=${context} .entry=${entry}></cs-entry></li>`;
  return html`<li data-record=${entry.recordId}><div class="heading">${entryHeading(context, entry)}</div>
    <div class="details">${resultTable(entry)}${attachments(context, entry)}${entryFacts(entry)}
      ${entry.incomplete ? sourceText(entry)
        : entry.omitted.length ? html`<details class="fhir"><summary>${t("chart.fhir")}</summary>${sourceText(entry)}</details>` : nothing}</div></li>`;
}

/** Renders a reconciled item as a list item. */
export function itemLine(context: ChartContext, item: PortalItem): TemplateResult {
  return html`<li data-record=${item.entry.recordId}>${context.isStatic
    ? html`<div class="heading">${itemHeading(context, item)}</div>`
    : html`<cs-item .context=${context} .item=${item}></cs-item>`}</li>`;
}
