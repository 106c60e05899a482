// Renders a thread's messages for either side. Texts stay text, and attachments open in the chart's viewer, which runs nothing.

import { html, nothing, type TemplateResult } from "lit";
import { repeat } from "lit/directives/repeat.js";
import { number, t } from "consilium-web/portal/parts/language.js";
import { when } from "consilium-web/portal/parts/marks.js";
import { Part } from "consilium-web/portal/parts/part.js";
import "consilium-web/portal/parts/refusal.js";
import { tag } from "consilium-web/portal/parts/tag.ts";
import type { Attachment, Message, ThreadBase, Writer } from "./model.ts";

export interface ThreadView {
  thread: ThreadBase;
  messages: Message[];
  nameOf: (writer: Writer) => string;
  /** Whether the reader's side wrote the message. */
  isOwnSide: (writer: Writer) => boolean;
  fetch: (attachment: Attachment) => Promise<Uint8Array>;
}

export const fileSize = (bytes: number): string =>
  bytes < 1e6 ? `${number(Math.ceil(bytes / 1e3))} kB` : `${number(Math.round(bytes / 1e5) / 10)} MB`;

export const subjectOf = ({ subject, medication }: ThreadBase): string => (medication ? t("messages.refillOf", { medication }) : subject);

/** Names a guardian or delegate together with their capacity. */
export const representativeName = ({ name, capacity }: Writer): string =>
  name ? t("messages.named", { name, capacity: t(`messages.capacity.${capacity}`) }) : t(`messages.capacity.${capacity}`);

class AttachmentView extends Part {
  static override properties = { attachment: { attribute: false }, file: { state: true }, error: { state: true } };
  declare attachment: Attachment;
  declare fetch: ThreadView["fetch"];
  declare file: { title: string; contentType: string; bytes: Uint8Array } | undefined;
  declare error: unknown;
  #isOpened = false;

  async #open(): Promise<void> {
    [this.#isOpened, this.error] = [true, undefined];
    this.requestUpdate();
    try {
      const [bytes] = await Promise.all([this.fetch(this.attachment), import("consilium-web/portal/records/documents/file-view.ts")]);
      this.file = { title: this.attachment.name, contentType: this.attachment.media_type, bytes };
    } catch (error) {
      this.error = error;
    }
  }

  override render(): TemplateResult {
    const content = this.file ? html`<cs-file-view .file=${this.file}></cs-file-view>`
      : this.error ? html`<cs-refusal .error=${this.error} .retry=${() => this.#open()}></cs-refusal>`
        : html`<p class="busy" role="status">${t("shell.loading")}</p>`;
    return html`<details @toggle=${() => this.#isOpened || this.#open()}>
      <summary><bdi>${this.attachment.name}</bdi> (${fileSize(this.attachment.size)})</summary>${this.#isOpened ? content : nothing}</details>`;
  }
}
customElements.define("cs-message-attachment", AttachmentView);

export function threadView({ thread, messages, nameOf, isOwnSide, fetch }: ThreadView): TemplateResult {
  const item = (message: Message): TemplateResult => html`<li class=${isOwnSide(message.writer) ? "own-side" : ""}>
    <p class="message-heading"><strong><bdi>${nameOf(message.writer)}</bdi></strong> <span class="soft">${when(message.sent_ms)}</span>
      ${message.filed_as ? tag(t("messages.filed")) : nothing}</p>
    ${thread.medication && message.number === 1 ? html`<p>${t("messages.refillAsked", { medication: thread.medication })}</p>` : nothing}
    ${message.text ? html`<p class="message-text" dir="auto">${message.text}</p>` : nothing}
    ${message.attachments.map((one) => html`<cs-message-attachment .attachment=${one} .fetch=${fetch}></cs-message-attachment>`)}</li>`;
  return html`<ol class="message-thread">${repeat(messages, (message) => message.number, item)}</ol>`;
}
