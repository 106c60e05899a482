// <cs-document .source .entry> shows all files of a chart entry in the page. If the reader's institution wrote a restricted
// document, it also offers to release it.

import { html, nothing } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { fromBase64 } from "../../client/base64.js";
import type { Attachment, Entry } from "../../clinical/index.ts";
import { fileFacts } from "../../clinical/stored-files.ts";
import { t } from "../parts/language.js";
import "./documents/file-view.ts";
import type { DocumentFile } from "./documents/file-view.ts";
import "./documents/health-card-view.ts";
import "./large-file.ts";
import type { StoredFile } from "./large-file.ts";
import "./release.ts";
import { SourceElement } from "./source-element.ts";
import type { SourceRecord } from "./source.ts";

const HEALTH_CARD = "application/smart-health-card";

/** A file, or the reason why the record does not contain it. */
type Content = DocumentFile | StoredFile | { title: string; problem: "elsewhere" | "invalid" | "missing"; url: string };

class DocumentElement extends SourceElement {
  static override properties = { entry: { attribute: false } };

  declare entry: Entry<SourceRecord>;
  #key = "";
  #contents: Content[] = [];

  override willUpdate(): void {
    // A live update rebuilds the entry. The files must stay the same objects, or the reader would lose their place.
    const { record, attachments } = this.entry;
    const key = [record.recordId, ...attachments.map((one) => `${one.recordId}/${one.data?.length}`)].join();
    if (key === this.#key) return;
    this.#key = key;
    this.#contents = record.isFhir ? attachments.map((one) => this.#contentOf(one)) : [{ title: "", contentType: record.mediaType, bytes: record.original! }];
  }

  #contentOf({ title, contentType, data, url = "", recordId, storedAt, size = 0 }: Attachment): Content {
    if (storedAt) {
      const { resource } = this.source.records.find((record) => record.recordId === recordId) ?? this.entry.record;
      const path = /^Binary\/[0-9a-f]{32}\.\d+$/.test(storedAt) ? storedAt : `Binary/${encodeURIComponent(String(resource.id))}`;
      return { title: title || fileFacts(resource).title, contentType, size, storedAt, path };
    }
    const file = this.source.records.find((one) => one.recordId === recordId && !one.isFhir);
    if (file?.original) return { title, contentType: contentType || file.mediaType, bytes: file.original };
    if (data === undefined) return { title, url, problem: /^(https?|ftp|file):/i.test(url) ? "elsewhere" : "missing" };
    try {
      return { title, contentType, bytes: fromBase64(data.replace(/\s+/g, "")) };
    } catch {
      return { title, url, problem: "invalid" };
    }
  }

  #file(file: DocumentFile | StoredFile) {
    if ("storedAt" in file) return keyed(file.storedAt, html`<cs-large-file .source=${this.source} .file=${file}></cs-large-file>`);
    if (file.contentType !== HEALTH_CARD) return html`<cs-file-view .file=${file}></cs-file-view>`;
    return html`<cs-health-card .shift=${"shift" in this.source ? this.source.shift : undefined} .file=${file}></cs-health-card>`;
  }

  override render() {
    return html`<cs-release .source=${this.source} .record=${this.entry.record}></cs-release>
      ${this.#contents.map((content) => (!("problem" in content) ? this.#file(content) : html`
        ${content.title ? html`<p class="file-title" dir="auto">${content.title}</p>` : nothing}
        <p class="file-notice">${t(`document.${content.problem}`, { url: content.url })}</p>`))}`;
  }
}
customElements.define("cs-document", DocumentElement);
