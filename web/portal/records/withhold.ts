// <cs-withhold .source .entry> lets a patient withhold one of her records from other institutions, after a warning.

import { html, nothing } from "lit";
import type { Entry } from "../../clinical/index.ts";
import { t } from "../parts/language.js";
import { sign } from "../parts/sign.js";
import { SourceElement } from "./source-element.ts";
import type { SourceRecord } from "./source.ts";

/** Returns the names by which a consent's condition can select a record. */
function namesOf({ fullUrl, resource }: SourceRecord): string[] {
  return [fullUrl ?? "", resource.id ? `${resource.resourceType}/${String(resource.id)}` : ""].filter(Boolean);
}

/** Returns a report's results, which hold its text if it arrived as an HL7 v2 message. */
function resultsOf(report: SourceRecord, records: readonly SourceRecord[]): SourceRecord[] {
  const results = Array.isArray(report.resource.result) ? (report.resource.result as { reference?: string }[]) : [];
  const references = new Set(results.map(({ reference }) => reference));
  return records.filter((record) => namesOf(record).some((name) => references.has(name)));
}

class WithholdElement extends SourceElement {
  static override properties = { entry: { attribute: false }, withheldId: { state: true } };

  declare entry: Entry<SourceRecord>;
  declare withheldId: string | undefined;

  override render() {
    const { record } = this.entry;
    if (this.source.reader !== "patient" || namesOf(record).length === 0) return nothing;
    return html`<p class="erase" role="status">${this.withheldId === record.recordId
      ? html`${t("withhold.done")} <a href="#/sharing">${t("withhold.undo")}</a>`
      : html`<button class="link" @click=${() => this.#withhold()}>${t("withhold.button")}</button>`}</p>`;
  }

  async #withhold(): Promise<void> {
    const { source, entry } = this;
    const files = source.records.filter(({ recordId }) => entry.attachments.some((attachment) => attachment.recordId === recordId));
    const names = [...new Set([entry.record, ...files, ...resultsOf(entry.record, source.records)].flatMap(namesOf))];
    const isDone = await sign({
      title: t("withhold.button"),
      button: t("withhold.confirm"),
      danger: true,
      shows: html`<p><b dir="auto">${entry.title}</b></p><p><strong>${t("withhold.warning")}</strong></p><p>${t("withhold.effect")}</p>`,
      act: async () => {
        const { withhold } = await import("../../client/conditional-consents.ts");
        await withhold(source.session, entry.record.recordId, names);
      },
    });
    if (isDone) this.withheldId = entry.record.recordId;
  }
}
customElements.define("cs-withhold", WithholdElement);
