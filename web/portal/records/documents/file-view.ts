// <cs-file-view .file> shows one file in the page, and says if the display leaves anything out.

import { type PropertyValues, type TemplateResult, html, nothing, render } from "lit";
import { toBase64 } from "../../../client/base64.js";
import { save } from "../../pages/records-saving.js";
import { t } from "../../parts/language.js";
import { Part } from "../../parts/part.js";
import "../texts.ts";
import { type Notice, decodeText, formatOf, mediaTypeOf } from "./format.ts";
import type { Run } from "./rtf.ts";

export interface DocumentFile {
  title: string;
  contentType: string;
  bytes: Uint8Array;
}

class FileView extends Part {
  static override properties = { file: { attribute: false }, status: { state: true }, notices: { state: true } };

  declare file: DocumentFile;
  declare status: "loading" | "shown" | "empty" | "unsupported" | "password" | "failed";
  declare notices: readonly Notice[];
  #shown: AbortController | null = null;

  override connectedCallback(): void {
    super.connectedCallback();
    this.requestUpdate();
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    this.#shown?.abort();
    this.#shown = null;
  }

  override willUpdate(changed: PropertyValues): void {
    if (!changed.has("file") && this.#shown) return;
    this.#shown?.abort();
    [this.#shown, this.status, this.notices] = [null, "loading", []];
  }

  override render() {
    const { title, contentType, bytes } = this.file;
    const mediaType = mediaTypeOf(contentType, bytes);
    return html`
      ${title ? html`<p class="file-title" dir="auto">${title}</p>` : nothing}
      <div role="status">
        ${this.status === "shown" ? nothing : html`<p class=${this.status === "loading" ? "busy" : "file-notice"}>${t(`document.${this.status}`, { type: mediaType || "?" })}</p>`}
        ${this.notices.map((notice) => html`<p class="file-notice">${t(`document.notice.${notice}`)}</p>`)}
      </div>
      <div class="file-content"></div>
      <button class="quiet" @click=${() => save(bytes, mediaType, title.replace(/\.\w{1,5}$/, "") || "document")}>${t("document.save")}</button>`;
  }

  override updated(): void {
    if (this.#shown || !this.isConnected) return;
    const { signal } = (this.#shown = new AbortController());
    const container = document.createElement("div");
    this.querySelector(".file-content")!.replaceChildren(container);
    const notice = (...notices: Notice[]) => {
      if (!signal.aborted) this.notices = [...new Set([...this.notices, ...notices])];
    };
    void show(this.file, container, signal, notice)
      .catch((error: Error) => (error.name === "PasswordException" ? "password" as const : "failed" as const))
      .then((status) => {
        if (!signal.aborted) this.status = status;
      });
  }
}
customElements.define("cs-file-view", FileView);

async function show({ title, contentType, bytes }: DocumentFile, container: HTMLElement, signal: AbortSignal, notice: (...notices: Notice[]) => void) {
  const mediaType = mediaTypeOf(contentType, bytes);
  const format = formatOf(mediaType);
  const label = title || t("document.untitled");
  if (bytes.length === 0) return "empty" as const;
  if (format === "other") return "unsupported" as const;
  if (format === "pdf") {
    await (await import("./pdf.ts")).showPdf(container, bytes, signal, notice);
  } else if (format === "image") {
    // In an <img>, an SVG runs no script and loads nothing.
    const image = Object.assign(new Image(), { src: `data:${mediaType};base64,${toBase64(bytes)}`, alt: label });
    await image.decode();
    container.append(image);
  } else if (format === "rtf") {
    const { paragraphs, notices } = (await import("./rtf.ts")).readRtf(bytes);
    render(html`<div class="file-text">${paragraphs.map(({ runs, direction }) => html`<p dir=${direction}>${runs.map(marked)}</p>`)}</div>`, container);
    notice(...notices);
  } else {
    const { text, isGuessed } = decodeText(bytes, contentType);
    if (isGuessed) notice("charset");
    if (format === "html") notice(...(await (await import("./html.ts")).showHtml(container, text, label)));
    else render(html`<div class="file-text" dir="auto">${text}</div>`, container);
  }
  return "shown" as const;
}

type Content = TemplateResult | string;

const MARKS: Record<string, (content: Content) => TemplateResult> = {
  b: (content) => html`<b>${content}</b>`,
  i: (content) => html`<i>${content}</i>`,
  u: (content) => html`<u>${content}</u>`,
  s: (content) => html`<s>${content}</s>`,
  sub: (content) => html`<sub>${content}</sub>`,
  sup: (content) => html`<sup>${content}</sup>`,
};

const marked = ({ text, marks }: Run): Content => marks.reduce<Content>((content, mark) => MARKS[mark](content), text);
