// <cs-large-file .source .file> downloads a file that its chart has only listed, and shows or saves it.

import { html, nothing } from "lit";
import { fromBase64 } from "../../client/base64.js";
import { stream } from "../../client/reading.js";
import { fileName } from "../pages/records-saving.js";
import { downloadStream } from "../parts/download.ts";
import { t } from "../parts/language.js";
import { progressBar } from "../parts/progress.ts";
import "../parts/refusal.js";
import type { ClinicianSource } from "./clinician-source.ts";
import type { DocumentFile } from "./documents/file-view.ts";
import { sizeText } from "./file-size.ts";
import { SourceElement } from "./source-element.ts";

/** A larger file can only be saved. */
const SHOWN_BYTES_MAX = 64 * 1024 * 1024;

export interface StoredFile {
  title: string;
  contentType: string;
  size: number;
  /** A content record's URN, `Binary/RECORD` for a whole record, or `Binary/RECORD.NUMBER` for a file in a resource. */
  storedAt: string;
  /** The path under which the FHIR endpoint serves the file. */
  path: string;
}

class LargeFile extends SourceElement {
  static override properties = { file: { attribute: false }, loaded: { state: true }, fraction: { state: true }, problem: { state: true } };

  declare file: StoredFile;
  declare loaded: DocumentFile[] | undefined;
  /** How much has arrived, from 0 to 1, during the download. */
  declare fraction: number | undefined;
  declare problem: unknown;

  override firstUpdated(): void {
    if (this.file.size <= SHOWN_BYTES_MAX) void this.#download();
  }

  override render() {
    const { file, loaded, fraction } = this;
    if (loaded) return loaded.map((content) => html`<cs-file-view .file=${content}></cs-file-view>`);
    const isShown = file.size <= SHOWN_BYTES_MAX;
    return html`${file.title ? html`<p class="file-title" dir="auto">${file.title}</p>` : nothing}
      ${isShown ? nothing : html`<p class="file-notice">${t("document.large", { size: sizeText(file.size) })}</p>`}
      <cs-refusal .error=${this.problem}></cs-refusal>
      ${fraction === undefined ? html`<button class="quiet" @click=${() => this.#download()}>${t(isShown ? "document.load" : "document.save")}</button>`
        : progressBar(fraction, t("document.loading"))}`;
  }

  async #download(): Promise<void> {
    const { title, contentType, size } = this.file;
    [this.fraction, this.problem] = [0, null];
    try {
      if (size > SHOWN_BYTES_MAX) await downloadStream(fileName(title.replace(/\.\w{1,5}$/, "") || "document", contentType), () => this.#respond());
      else this.loaded = await this.#filesOf(await this.#respond());
    } catch (error) {
      this.problem = error;
    }
    this.fraction = undefined;
  }

  async #filesOf(response: Response): Promise<DocumentFile[]> {
    const { title, contentType, storedAt } = this.file;
    const number = storedAt.split(".").at(1);
    if (number === undefined || this.source.reader === "clinician") {
      return [{ title, contentType: contentType || (response.headers.get("Content-Type") ?? ""), bytes: new Uint8Array(await response.arrayBuffer()) }];
    }
    return inlineFiles(await response.json()).filter((_, index) => number === "all" || String(index) === number).map((file) => (
      { title: file.title ?? title, contentType: file.contentType ?? contentType, bytes: fromBase64(file.data.replace(/\s+/g, "")) }));
  }

  /** Starts the download. Staff ask their endpoint, which applies their roles, and a wallet asks the custodians. */
  async #respond(): Promise<Response> {
    const { source, file } = this;
    const progress = new TransformStream<Uint8Array, Uint8Array>({
      transform: (piece, controller) => {
        this.fraction = Math.min(1, (this.fraction ?? 0) + piece.length / (file.size || SHOWN_BYTES_MAX));
        controller.enqueue(piece);
      },
    });
    if (source.reader === "clinician") {
      const { fhir } = (source as ClinicianSource).shift;
      const response = await fhir.open(`${fhir.base}/${file.path}`, { Accept: "*/*", "Purpose-Of-Use": source.purpose }, new AbortController().signal);
      return new Response(response.body!.pipeThrough(progress), response);
    }
    const { pieces } = await stream(source.session, /[0-9a-f]{32}/.exec(file.storedAt)?.[0] ?? "", source.purpose);
    return new Response(new ReadableStream<Uint8Array>({
      async pull(controller) {
        const { value, done } = await pieces.next();
        if (done) controller.close();
        else controller.enqueue(value);
      },
    }).pipeThrough(progress));
  }
}
customElements.define("cs-large-file", LargeFile);

/** Returns the elements that have `data` in document order, as `files_in` in client/documents/listings.py numbers them. */
function inlineFiles(value: unknown): { data: string; title?: string; contentType?: string }[] {
  if (typeof value !== "object" || value === null) return [];
  const nested = Object.values(value).flatMap(inlineFiles);
  return "data" in value && typeof value.data === "string" ? [value as { data: string }, ...nested] : nested;
}
