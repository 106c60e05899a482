// The *Download* page saves a chart as a readable page, or as a FHIR Bundle with each resource as its author wrote it.
// Patients and guardians can also save a verifiable export.

import { html, nothing, type TemplateResult } from "lit";
import { toBase64 } from "../../client/base64.js";
import type { Session } from "../../client/session.js";
import { stringifyFhir } from "../../clinical/index.ts";
import "../export/button.ts";
import type { Home } from "../home.js";
import { save } from "../pages/records-saving.js";
import { about, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import "../records/chart-status.ts";
import { SourceController } from "../records/controller.ts";
import type { ChartSource, SourceRecord } from "../records/source.ts";
import { walletSource } from "../records/wallet-source.ts";
import { isSensitive } from "./context.ts";
import { savePage } from "./saved-page.ts";

const FILE_NAME = "my-records";

const uuid = (id: string): string => `urn:uuid:${id.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-")}`;

function resourceBytes({ isFhir, original, resource, mediaType }: SourceRecord): BlobPart {
  if (isFhir) return (original as BlobPart | undefined) ?? stringifyFhir(resource);
  return JSON.stringify({ resourceType: "Binary", contentType: mediaType, data: toBase64(original ?? new Uint8Array()) });
}

/** Returns a Bundle entry that names the patient as a record's author, as the ledger does. */
function patientProvenance({ source, recordedMs }: SourceRecord, fullUrl: string): string {
  const who = { type: "Patient", identifier: { system: "urn:consilium:identity", value: source }, display: t("uploads.mark") };
  const resource = { resourceType: "Provenance", target: [{ reference: fullUrl }], recorded: new Date(recordedMs).toISOString(), agent: [{ who }] };
  return JSON.stringify({ fullUrl: `urn:uuid:${crypto.randomUUID()}`, resource });
}

function bundleOf(records: SourceRecord[], made: Date): Blob {
  const parts: BlobPart[] = [`{"resourceType":"Bundle","type":"collection","timestamp":${JSON.stringify(made.toISOString())}`];
  const seen = new Set<string>();
  records.forEach((record, index) => {
    // If two institutions use the same URL, the second record is identified by its record ID.
    const fullUrl = record.fullUrl && !seen.has(record.fullUrl) ? record.fullUrl : uuid(record.recordId);
    seen.add(fullUrl);
    parts.push(index ? "," : ',"entry":[', `{"fullUrl":${JSON.stringify(fullUrl)},"resource":`, resourceBytes(record), "}\n");
    if (record.isPatientSupplied) parts.push(",", patientProvenance(record, fullUrl), "\n");
  });
  return new Blob([...parts, records.length ? "]}" : "}"]);
}

class DownloadPage extends Part {
  static override properties = { withSensitive: { state: true } };
  declare session: Session;
  declare home: Home;
  declare patient: string;
  declare withSensitive: boolean;

  protected readonly controller = new SourceController(this, () => walletSource(this));

  constructor() {
    super();
    this.withSensitive = true;
  }

  override render(): TemplateResult {
    const source = walletSource(this);
    const { records, loading, failure } = source;
    const isOwn = source.reader === "patient";
    // A guardian is the only representative who can read records.
    const isGuardian = source.reader === "representative" && records.length > 0;
    const isEmpty = !loading && !failure && !records.length;
    // One template holds the export in both cases, so that a change to the chart does not interrupt it.
    return html`${isEmpty ? html`<p>${about(isOwn, "records.none")}</p>` : this.#chartFiles(source, isOwn)}
      ${isOwn || isGuardian ? html`<h2>${t(isOwn ? "export.title" : "export.guardian.title")}</h2>
        <p>${t(isOwn ? "export.why" : "export.guardian.why")}</p><cs-export .source=${source}></cs-export>` : nothing}
      <p class="care">${t("download.care")}</p>`;
  }

  #chartFiles(source: ChartSource, isOwn: boolean): TemplateResult {
    const { records, loading } = source;
    const { withSensitive } = this;
    const saveReadable = () => savePage(source, FILE_NAME, { title: about(isOwn, "records.title"), withSensitive });
    const saveBundle = () => save(bundleOf(records.filter((record) => withSensitive || !isSensitive(record)), new Date()), "application/fhir+json", FILE_NAME);
    return html`<cs-chart-status .source=${source}></cs-chart-status>
      ${records.some(isSensitive) ? html`<label class="check"><input type="checkbox" .checked=${withSensitive}
        @change=${() => (this.withSensitive = !withSensitive)}> ${t("download.sensitive")}</label>` : nothing}
      <h2>${t("download.people")}</h2>
      <p>${t("download.people.why")}</p>
      <div class="buttons"><button ?disabled=${loading} @click=${saveReadable}>${t("download.people.save")}</button></div>
      <h2>${t("download.computers")}</h2>
      <p>${t("download.computers.why")}</p>
      <div class="buttons"><button class="second" ?disabled=${loading} @click=${saveBundle}>${t("download.computers.save")}</button></div>`;
  }
}
customElements.define("cs-download", DownloadPage);
