// The line that says which hospitals have answered, and the section *Sources and access*, which has the details.

import { html, nothing, type TemplateResult } from "lit";
import { isOriginal } from "../../../client/originals.ts";
import { distinct } from "../../../clinical/elements.ts";
import { resultFor } from "../../emergency/results.ts";
import { icon } from "../../parts/icons.ts";
import { listed, t } from "../../parts/language.js";
import { isCutOff, outageSinceMs } from "../../parts/outage.ts";
import { LOGGED_OUT } from "../../parts/refusal.js";
import "../../records/chart-asking.ts";
import { LOST } from "../../records/chart-status.ts";
import type { ClinicianSource } from "../../records/clinician-source.ts";
import type { ChartContext } from "../context.ts";
import { clockAt } from "./marks.ts";

export const failureCode = ({ failure }: ClinicianSource): string => (failure as { code?: string } | null)?.code ?? "";

/** Trying again cannot help if the role allows no chart, or if the login has ended. */
const isFinalRefusal = (source: ClinicianSource): boolean => ["policy.denied", ...LOGGED_OUT].includes(failureCode(source));

const institutionsOf = ({ source, sourceName }: ChartContext, isConfirmed?: boolean): string[] =>
  distinct(source.records.filter(({ isPatientSupplied, confirmed, resource }) => !isPatientSupplied
    && (isConfirmed === undefined || (confirmed === isConfirmed && resource.resourceType !== "Patient"))).map((record) => record.source)).map(sourceName).toSorted();

/** Returns the sentences about what is missing. None of them depends on whether restricted records exist. */
function warningsOf(context: ChartContext): string[] {
  const source = context.source as ClinicianSource;
  const { access, ended, failure, rolePurpose, shift, patient, purpose } = source;
  // After an emergency search, the emergency banner says what that search has left out.
  const exchange = purpose === "BTG" && resultFor(shift, patient) ? undefined : source.exchange;
  const isStale = isCutOff() || (source.isOffline && failure);
  const missing = listed(source.missingAuthors.map(context.sourceName).toSorted());
  // A hospital can have written in this account, and still keep another one for which the exchange has not searched.
  const shownNames = institutionsOf(context);
  const { partly = [], wholly = [] } = Object.groupBy(exchange?.not_searched ?? [], (name) => (shownNames.includes(name) ? "partly" : "wholly"));
  return [
    access !== "open" && t("workspace.ownOnly", { institution: context.sourceName(shift.institution) }),
    access === "open" && ended === "sensitive" && t("source.ended.sensitive"),
    isStale && t("workspace.notUpdated", { time: clockAt(outageSinceMs() ?? source.checkedMs) }),
    failure && missing && t("workspace.failedFrom", { names: missing }),
    failure && !isStale && (LOST.has(failureCode(source)) ? t("source.lost") : !missing && t("workspace.failed")),
    rolePurpose && t(rolePurpose === "HPAYMT" ? "source.role.payment" : "source.role"),
    exchange?.doubtful.length && t("source.doubtful", { names: listed(exchange.doubtful) }),
    exchange?.is_unasked && t("source.unasked"),
    wholly.length && t("source.notSearched", { names: listed(wholly) }),
    partly.length && t("workspace.mayHaveMore", { names: listed(partly) }),
  ].filter((sentence): sentence is string => typeof sentence === "string" && sentence !== "");
}

function remarksOf(context: ChartContext): string[] {
  const { access, scope, failure, isArriving, loading, progress, checkedMs, rolePurpose, exchange } = context.source as ClinicianSource;
  if (isArriving) return [t("source.arriving")];
  if (loading) return [progress.total ? t("source.loading", { count: progress.total }) : t("availability.loading")];
  const isIncomplete = failure || isCutOff();
  const names = institutionsOf(context).filter((name) => isIncomplete || !exchange?.not_searched.includes(name));
  const outside = institutionsOf(context, false);
  const isGeneralOnly = scope?.general === "all" && scope.sensitive === "none";
  const answered = isIncomplete ? "workspace.loadedFrom" : "workspace.answered";
  return [
    access !== "open" ? t(`source.${access}.clinician`) : names.length ? t(answered, { names: listed(names), count: names.length, time: clockAt(checkedMs) }) : "",
    access !== "open" || rolePurpose || !scope || (scope.general === "all" && scope.sensitive === "all") ? "" : t(isGeneralOnly ? "workspace.generalOnly" : "workspace.someOnly"),
    outside.length ? t("workspace.outside", { names: listed(outside) }) : "",
  ];
}

/** Renders the line. `controls` end it. */
export function answersLine(context: ChartContext, controls: unknown = nothing): TemplateResult {
  const source = context.source as ClinicianSource;
  if (isFinalRefusal(source)) return html`<div class="answers"><cs-refusal .error=${source.failure}></cs-refusal></div>`;
  const warnings = warningsOf(context);
  return html`<div class="answers"><p class=${source.loading || source.isArriving ? "busy" : ""}>
      <strong role="status">${warnings.length ? [icon("caution"), warnings.join(" ")] : nothing}</strong> ${remarksOf(context).join(" ")}</p>
      ${source.failure && !LOST.has(failureCode(source)) ? html`<button class="link" @click=${() => source.refresh()}>${t("shell.again")}</button>` : nothing}${controls}</div>
    ${source.linkedAccounts.map((account) => html`<p class="chart-notice strong">${t("source.linked")} <a href="#/chart/${account}">${t("source.linked.open")}</a></p>`)}`;
}

/** Renders how many records each source has contributed, the limits of every chart, and the requests to the patient. */
export function sourcesAndAccess(context: ChartContext, acceptanceLinks: unknown): TemplateResult {
  const source = context.source as ClinicianSource;
  const { access, scope, records, failure } = source;
  const scopeKey = scope?.general !== "all" ? "some" : { all: "elsewhere", none: "general", some: "some" }[scope.sensitive];
  const counts = [...Map.groupBy(records, (record) => context.sourceName(record.source))].map(([name, own]) => {
    const unconfirmedCount = own.filter(({ confirmed, resource }) => !confirmed && resource.resourceType !== "Patient").length;
    return html`<li><b><bdi>${name}</bdi></b>: ${t("chart.entries", { count: own.length })}.
      ${unconfirmedCount ? t("workspace.unconfirmedCount", { count: unconfirmedCount }) : nothing}</li>`;
  });
  return html`<ul>${counts}${acceptanceLinks}</ul>
    <p class="chart-limits">${access === "open" && scope ? t(`request.scope.${scopeKey}`) : nothing} ${t("chart.mayBeIncomplete")}</p>
    ${failure && !isFinalRefusal(source) ? html`<details><summary>${t("source.failed.details")}</summary><cs-refusal .error=${failure}></cs-refusal></details>` : nothing}
    ${source.rolePurpose ? nothing : html`<cs-chart-asking .source=${source}></cs-chart-asking>`}`;
}

/** Counts the institution's own documents that are still restricted, and those that the reader has just released. */
export function releaseNotices(source: ClinicianSource): TemplateResult {
  const waitingCount = source.records.filter((record) => source.canRelease(record) && !isOriginal(record.resource) && !source.releasedVersion(record)).length;
  // A released version is another line of the chart, so the confirmation cannot stay next to the button.
  const releasedCount = source.records.filter((record) => source.released.has(record.resource.id) && record.categories.length === 0).length;
  return html`${waitingCount ? html`<p class="chart-notice">${t("release.waiting", { count: waitingCount })}</p>` : nothing}
    <div role="status">${releasedCount ? html`<p class="chart-notice">${t("release.count", { count: releasedCount })}</p>` : nothing}</div>`;
}
