// The banner says whose chart this is, and shows what a reader must know before anything else.

import { html, nothing, type TemplateResult } from "lit";
import { distinct } from "../../clinical/elements.ts";
import type { Banner } from "../../clinical/index.ts";
import { latest } from "../../clinical/ranking.ts";
import { t } from "../parts/language.js";
import { short } from "../parts/names.js";
import { isCutOff } from "../parts/outage.ts";
import type { ChartContext, PortalItem } from "./context.ts";
import { badges, type Markup } from "./lines.ts";
import { availabilityNote, pastItems } from "./lists.ts";
import { confirmedSeries } from "./results.ts";

/** More identifiers than this are behind a disclosure. */
const IDENTIFIERS_SHOWN = 1;
/** A longer name would cover the chart if it stayed on the screen. */
const STICKY_NAME_CHARS_MAX = 80;

export type Identity = Pick<Banner, "name" | "listedName" | "otherNames" | "age" | "sex" | "deceased" | "warnings"> & { born: string; identifiers: ShownIdentifier[] };

/** What the institution's own patient lists say. `numbers` are its record numbers. */
export type KnownIdentity = Partial<Pick<Identity, "name" | "born" | "sex"> & { numbers: string[] }>;

interface ShownIdentifier {
  label: string;
  value: string;
  /** The name of the institution that issued the number. It is empty for a number that no institution issued. */
  institution: string;
}

export function identifierText({ label, value, institution }: ShownIdentifier): TemplateResult {
  return html`<bdi class="soft">${label}</bdi> <bdi>${value}</bdi>${institution ? html` (<bdi>${institution}</bdi>)` : nothing}`;
}

/** Renders the name and demographics for a patient, a guest or a saved page. */
export function identityBar(identity: Identity, actions: unknown = nothing): TemplateResult {
  const { name, born, age, sex, identifiers, deceased } = identity;
  const facts = [age, sex, born && t("chart.born", { date: born })].filter(Boolean);
  return html`<div class="person ${name.length > STICKY_NAME_CHARS_MAX ? "long" : ""}" role="region" aria-label=${t("chart.whose")}>
    <h2><bdi>${name || t("chart.nameless")}</bdi></h2>
    <p>${deceased ? html`<span class="badge critical">${deceased}</span>` : nothing}${facts.map((fact) => html`<span>${fact}</span>`)}
      ${identifiers.slice(0, IDENTIFIERS_SHOWN).map((identifier) => html`<span>${identifierText(identifier)}</span>`)}</p>
    ${actions === nothing ? nothing : html`<div class="acts">${actions}</div>`}</div>`;
}

function chip(context: ChartContext, item: PortalItem, style: string, text = item.title): TemplateResult {
  const { confirmed } = item.entry;
  const mark = confirmed ? item.warnings.find(({ code }) => code === "patient-supplied")?.text : t("records.unconfirmed");
  return html`<bdi class="badge ${confirmed ? style : "doubtful"}" title="${item.date.day} · ${context.sourceName(item.source)}"
    >${text}${mark && !text.includes(mark) ? ` (${mark})` : nothing}</bdi> `;
}

const group = (label: string, content: unknown): TemplateResult => html`<div><dt>${label}</dt><dd>${content}</dd></div>`;

/** Says why the banner has no allergies, or that those shown may not be all. "No known allergy" needs that warning most. */
export function allergyNote(context: ChartContext, hasChips: boolean): string {
  const [{ current }, past] = [context.chart.allergies, pastItems(context, "allergies")];
  const state = context.source.availability("allergies");
  if (isCutOff() && (state === "complete" || state === "partial")) return t(hasChips || past.length ? "chart.incomplete" : "availability.noneShown");
  if (hasChips && state === "complete") return "";
  if (hasChips && state === "partial") return current.length ? "" : t("chart.generalOnly");
  if (hasChips) return t("chart.incomplete");
  if (state === "partial" && !past.length) return t("chart.noneGeneral");
  if (!context.isStatic && context.hidesSensitive && state === "complete" && !past.length) return t("chart.noneGeneral");
  return availabilityNote(context, "allergies", !past.length) || t("chart.noCurrent", { count: past.length });
}

function allergies(context: ChartContext): TemplateResult {
  const { current, negated, unconfirmed, contradictions } = context.chart.allergies;
  const isCritical = (item: PortalItem) => item.warnings.some((warning) => warning.severity === "critical");
  const chips = [
    ...current.map((item) => chip(context, item, isCritical(item) ? "critical" : "warning")),
    // "No known allergy" must not appear beside an allergy, even an unconfirmed one.
    ...(current.length || unconfirmed.length ? [] : negated.map((item) =>
      chip(context, item, "info", [item.title, ...item.warnings.map((warning) => warning.text)].join(" · ")))),
    ...unconfirmed.map((item) => chip(context, item, "doubtful")),
  ];
  return group(t("chart.allergies"), html`${chips}<span class="soft">${allergyNote(context, chips.length > 0)}</span>
    ${contradictions.length ? html`<span class="soft">${t("chart.contradictory")}</span>` : nothing}`);
}

/** Renders each test whose latest value is critical. */
function criticalResults({ chart }: ChartContext): Markup {
  const critical = [...confirmedSeries(chart, "results"), ...confirmedSeries(chart, "vitals")]
    .filter((series) => latest(series).interpretation?.level === "critical");
  if (!critical.length) return nothing;
  return group(t("chart.critical"), critical.map((series) =>
    html`<span class="badge critical"><bdi>${series.title}</bdi> <bdi>${latest(series).readable}</bdi>, ${latest(series).date.day}</span> `));
}

function otherIdentity({ otherNames, identifiers }: Identity): Markup {
  const others = identifiers.slice(IDENTIFIERS_SHOWN);
  if (!others.length && !otherNames.length) return nothing;
  return html`<details class="identifiers"><summary>${t("chart.identifiers")}</summary><ul>
    ${otherNames.map((name) => html`<li><bdi>${name}</bdi></li>`)}
    ${others.map((identifier) => html`<li>${identifierText(identifier)}</li>`)}</ul></details>`;
}

/** Renders the flags, allergies, critical results and implants that follow the name. */
export function alertBar(context: ChartContext, identity = identityOf(context)): TemplateResult {
  const { banner } = context.chart;
  const { flags, devices, warnings } = banner;
  return html`<div class="alerts"><dl>
      ${flags.length || warnings.length ? group(t("chart.flags"), [flags.map((item) => chip(context, item, "critical")), badges(warnings)]) : nothing}
      ${allergies(context)}
      ${criticalResults(context)}
      ${devices.length ? group(t("chart.devices"), devices.map((item) => chip(context, item, "info"))) : nothing}</dl>
    ${context.audience === "clinician" ? otherIdentity(identity) : nothing}</div>`;
}

/** States once the limits that apply to all of a chart's lists. */
export function limitsBar({ hidesSensitive }: ChartContext): TemplateResult {
  const keys = [hidesSensitive ? "chart.sensitive.hiddenEverywhere" : "", "chart.mayBeIncomplete"];
  return html`<p class="chart-limits">${keys.filter(Boolean).map((key) => t(key)).join(" ")}</p>`;
}

/** Returns the identity that a chart records. What the page already knows fills its gaps. */
export function identityOf(context: ChartContext, known: KnownIdentity = {}): Identity {
  const { banner } = context.chart;
  const ownId = context.source.institution?.id ?? "";
  // The reader's roles or the patient's consent can hide the Patient resource that has the institution's own number.
  const ownNumbers = banner.identifiers.some(({ source }) => source === ownId) ? [] : known.numbers ?? [];
  const identifiers = [...ownNumbers.map((value) => ({ label: "", value, source: ownId, issuer: "" })), ...banner.identifiers]
    .map(({ label, value, source, issuer }) => ({ label, value, institution: distinct([source && context.sourceName(source), issuer]).join(", ") }));
  return {
    ...banner,
    name: banner.name || (known.name ?? ""),
    born: banner.birthDate?.day ?? known.born ?? "",
    sex: banner.sex || (known.sex ?? ""),
    identifiers: identifiers.length || !ownId ? identifiers : [{ label: "", value: short(context.source.patient), institution: "" }],
  };
}
