// The banner of the staff's pages: who the patient is, her allergies, and the alerts that every clinician must know.

import { html, nothing, type TemplateResult } from "lit";
import { distinct, object, objects, text } from "../../../clinical/elements.ts";
import { currentStays } from "../../../clinical/stays.ts";
import { contactLines, type ContactSource } from "../../emergency/contacts.ts";
import { icon } from "../../parts/icons.ts";
import { has, t } from "../../parts/language.js";
import { isCutOff } from "../../parts/outage.ts";
import { allergyNote, identifierText, identityOf, type KnownIdentity } from "../banner.ts";
import type { ChartContext, PortalItem } from "../context.ts";
import { badges, outsideMark } from "../lines.ts";
import { pastItems } from "../lists.ts";
import { fullDay, hasDay, shortDay, shortTitle } from "./marks.ts";
import { perContext } from "./staff-chart.ts";

const isHighRisk = ({ warnings }: PortalItem): boolean => warnings.some(({ severity }) => severity === "critical");

function chip(context: ChartContext, item: PortalItem, style: string, detail = ""): TemplateResult {
  const reporter = item.warnings.find(({ code }) => code === "patient-supplied")?.text;
  const details = [detail, reporter && !item.title.includes(reporter) && `(${reporter})`].filter(Boolean).join(" ");
  return html`<span class="chip ${style}" title="${item.date.day} · ${item.sources.map(context.sourceName).join(", ")}">${isHighRisk(item)
    ? html`${icon("alert")}<span class="hidden">${t("workspace.highRisk")}</span>` : nothing}
    <bdi class="name-of">${style === "flag" ? item.title : shortTitle(item)}</bdi>${outsideMark(item.entry.confirmed)}${details ? html` <bdi>${details}</bdi>` : nothing}</span>`;
}

function allergies(context: ChartContext): TemplateResult {
  const { current, negated, contradictions } = context.chart.allergies;
  const past = pastItems(context, "allergies");
  // "No known allergy" must not appear beside an allergy.
  const chips = current.length ? current.toSorted((a, b) => Number(isHighRisk(b)) - Number(isHighRisk(a))).map((item) => chip(context, item, "allergy", item.value))
    : negated.map((item) => chip(context, item, "", item.warnings.map((warning) => warning.text).join(" · ")));
  // A reaction can recur although its record is inactive.
  chips.push(...past.map((item) => chip(context, { ...item, title: t("workspace.formerAllergy", { name: item.title }) }, "", item.value)));
  const state = context.source.availability("allergies");
  const isEmpty = !chips.length;
  const note = isEmpty && state === "complete" && !isCutOff() ? t("workspace.noAllergies")
    : isEmpty && (state === "failed" || (isCutOff() && ["complete", "partial"].includes(state))) ? t("availability.noneLoaded")
    : isEmpty && state === "withheld" && context.source.records.length ? t("availability.noneVisible") : allergyNote(context, chips.length > 0);
  return html`<div data-section="allergies"><dt>${t("chart.allergies")}</dt><dd>${chips}
    <span class="soft ${state === "loading" ? "busy" : ""}">${note} ${contradictions.length ? t("chart.contradictory") : nothing}</span></dd></div>`;
}

const alerts = perContext((context): unknown[] => {
  const { banner, medications, problems } = context.chart;
  const stays = banner.deceased ? [] : currentStays(context.chart.category("encounters"), Date.now());
  const alertOf = ({ entries }: PortalItem) => entries.map(({ record }) => record.highlight?.alert).find(Boolean) ?? "";
  const causes = Map.groupBy([...medications.current, ...problems.current].filter(alertOf), alertOf);
  return [
    ...banner.flags.map((item) => chip(context, item, "flag")),
    ...badges(banner.warnings),
    ...stays.map(({ source, date, recorded, confirmed, title }) => html`<span class="chip stay" title=${title}><b>${t("chart.admitted")}</b>
      <bdi>${t("chart.admittedAt", { institution: context.sourceName(source), date: shortDay(date ?? recorded) })}</bdi>${outsideMark(confirmed)}</span>`),
    ...[...causes].map(([alert, items]) => html`<span class="chip" title=${items.map(({ title }) => title).join(", ")}>
      <bdi class="name-of">${has(`workspace.alert.${alert}`) ? t(`workspace.alert.${alert}`) : alert}</bdi>${outsideMark(items.some(({ entry }) => entry.confirmed))}
      ${items.every(({ medication }) => medication?.isPaused) ? t("workspace.paused") : nothing}</span>`),
    ...banner.devices.map((item) => chip(context, item, "")),
  ];
});

/** Renders the name, the demographics, the allergies and the alerts. `link` ends the first line. */
export function patientBanner(context: ChartContext, known: KnownIdentity = {}, link: unknown = nothing, withRecords = true): TemplateResult {
  const { name, listedName, born, age, sex, deceased, identifiers: [identifier] } = identityOf(context, known);
  const { birthDate } = context.chart.banner;
  const fact = (label: string, value: unknown, className = "") => html`<span class=${className}><bdi>${label}</bdi> <b>${value}</b></span>`;
  const shownAlerts = withRecords ? alerts(context) : [];
  return html`<div class="patient-banner" role="region" aria-label=${t("chart.whose")}>
    <div class="identity"><h2 aria-label=${name || nothing}><bdi>${listedName || name || t("chart.nameless")}</bdi></h2>
      ${deceased ? html`<span class="badge critical">${deceased}</span>` : nothing}
      ${born ? fact(t("workspace.born"), `${birthDate && hasDay(birthDate) ? fullDay(birthDate.ms) : born}${age ? ` (${age})` : ""}`) : nothing}
      ${sex ? fact(t("workspace.sex"), sex, "sex minor") : nothing}
      ${identifier ? fact(identifier.institution ? t("workspace.number", { institution: identifier.institution.replace(/, [\d.]+$/, "") }) : identifier.label, identifier.value, "minor") : nothing}
      ${link}</div>
    ${withRecords ? html`<dl class="alerts">${allergies(context)}
      ${shownAlerts.length ? html`<div data-section="alerts"><dt>${t("chart.flags")}</dt><dd>${shownAlerts}</dd></div>` : nothing}</dl>` : nothing}</div>`;
}

/** Renders the patient's other names, her numbers, and how to reach her or her next of kin. */
export function detailsAndContacts(context: ChartContext, known: KnownIdentity = {}): TemplateResult {
  const { otherNames, identifiers } = identityOf(context, known);
  const people = context.chart.entriesWhere(({ resource }) => ["Patient", "RelatedPerson"].includes(resource.resourceType)).filter(({ voided }) => !voided);
  const current = (element: string) => people.filter(({ type }) => type === "Patient").flatMap(({ record }) => objects(record.resource[element]))
    .filter(({ use, period }) => use !== "old" && !(Date.parse(text(object(period).end)) < Date.now()));
  const addresses = current("address").map((address) => text(address.text) || [address.line, address.city, address.state, address.postalCode].flat().map(text).filter(Boolean).join(", "));
  const groups: [string, unknown[]][] = [
    ["phones", distinct(current("telecom").map(({ value }) => text(value)))], ["addresses", distinct(addresses)],
    ["contacts", contactLines(people.map(({ record }) => record.resource as ContactSource), Date.now())], ["otherNames", otherNames], ["identifiers", identifiers.map(identifierText)],
  ];
  return html`<dl class="patient-contacts">${groups.map(([key, lines]) => html`<div class=${key}><dt>${t(`workspace.${key}`)}</dt>
    ${lines.length ? lines.map((line) => html`<dd><bdi>${line}</bdi></dd>`) : html`<dd class="soft">${t("availability.noneShown")}</dd>`}</div>`)}</dl>`;
}
