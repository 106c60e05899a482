// Lets a clinician confirm an allergy that the patient has reported. The clinician writes a new record, and the report stays as it is.

import { html, nothing } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { securityCodings } from "../../client/contributions.ts";
import { record } from "../../client/notes.js";
import { codes, object, objects } from "../../clinical/elements.ts";
import { type Field, form } from "../parts/form.ts";
import { t } from "../parts/language.js";
import { authorOf, newIdentifier } from "../referrals/resources.ts";
import type { SourceRecord } from "../records/source.ts";
import type { PortalEntry, PortalItem } from "./context.ts";
import type { ChartExtension, ChartPage, PanelValues } from "./extensions.ts";

const PANEL = "confirm-allergy";
const CRITICALITIES = ["high", "low", "unable-to-assess"];

const status = (name: string, code: string) => ({ coding: [{ system: `http://terminology.hl7.org/CodeSystem/allergyintolerance-${name}`, code }] });

const isActive = ({ record: { resource }, negated }: PortalEntry): boolean =>
  !negated && !codes(resource.clinicalStatus).some((code) => ["inactive", "resolved"].includes(code));

/** Returns the patient's report on an allergy's line, unless an institution already vouches for that allergy. */
function openReport({ entries }: PortalItem): PortalEntry | undefined {
  const allergies = entries.filter((entry) => entry.type === "AllergyIntolerance" && isActive(entry));
  const isConfirmed = allergies.some(({ confirmed, record: { isPatientSupplied, resource } }) =>
    confirmed && !isPatientSupplied && !codes(resource.verificationStatus).includes("unconfirmed"));
  return isConfirmed ? undefined : allergies.find((entry) => entry.record.isPatientSupplied);
}

/** The confirmation of a sensitive report has the report's labels, or is restricted if the report has none. */
export function confirmationOf({ shift, patient }: ChartPage, { resource, categories }: SourceRecord, criticality: string): object {
  const labels = objects(object(resource.meta).security);
  return {
    resourceType: "AllergyIntolerance", identifier: newIdentifier(),
    ...(categories.length && { meta: { security: labels.some(({ code }) => code === "R") ? labels : securityCodings(["restricted"]) } }),
    clinicalStatus: status("clinical", "active"), verificationStatus: status("verification", "confirmed"), code: resource.code, reaction: resource.reaction,
    criticality, patient: { reference: `Patient/${patient}` }, recorder: authorOf(shift), asserter: authorOf(shift), recordedDate: new Date().toISOString(),
  };
}

export function allergyConfirmation(page: ChartPage): ChartExtension {
  /** A retry sends the same bytes, which the endpoint records only once. */
  const sentResources = new Map<string, object>();

  async function confirm(report: SourceRecord, criticality: string): Promise<void> {
    const key = `${report.recordId} ${criticality}`;
    if (!sentResources.has(key)) sentResources.set(key, confirmationOf(page, report, criticality));
    const isAnchored = await record(page.shift.fhir, sentResources.get(key), page.source.purpose);
    void page.source.refresh();
    page.closePanel(PANEL, t(isAnchored ? "entry.confirm.recorded" : "entry.later"));
  }

  function panel({ recordId, description }: PanelValues): unknown {
    const report = page.source.records.find((candidate) => candidate.recordId === recordId);
    if (!report) return html`<p>${t("entry.confirm.gone")}</p>`;
    const fields: Field[] = [{ name: "criticality", type: "radios", label: t("entry.criticality"),
      choices: CRITICALITIES.map((value) => ({ value, label: t(`entry.criticality.${value}`) })) }];
    return keyed(recordId, html`<p dir="auto"><b>${description}</b></p><p>${t("entry.confirm.effect")}</p>
      ${page.source.hasWriteBasis ? nothing : html`<p class="chart-notice">${t("entry.unconfirmed")}</p>`}
      ${form({ fields, button: t("entry.confirm.title"), submit: (values) => confirm(report, values.text("criticality")) })}`);
  }

  const mayWrite = (): boolean => !page.source.rolePurpose && page.source.records.length > 0;
  return {
    actions: () => (mayWrite() ? [{ id: PANEL, label: t("entry.confirm.title"), isHidden: true, panel }] : []),
    itemActions(item) {
      const report = mayWrite() && openReport(item);
      if (!report) return nothing;
      const values = { recordId: report.recordId, description: [report.title, report.value].filter(Boolean).join(" · ") };
      return html`<p class="linked line-buttons"><button class="link" aria-label="${t("entry.confirm")}: ${item.title}"
        @click=${() => page.openPanel(PANEL, values)}>${t("entry.confirm")}</button></p>`;
    },
  };
}
