// <cs-release .source .record> prompts a clinician to release a restricted document of their institution as general, and
// reports the result. It renders nothing for other readers and records.

import { type PropertyValues, html, nothing } from "lit";
import { t } from "../parts/language.js";
import "../parts/refusal.js";
import type { ClinicianSource } from "./clinician-source.ts";
import { SourceElement } from "./source-element.ts";
import type { SourceRecord } from "./source.ts";

class ReleaseElement extends SourceElement<ClinicianSource> {
  static override properties = { record: { attribute: false }, status: { state: true }, problem: { state: true } };

  declare record: SourceRecord;
  declare status: "working" | "pending" | "done" | undefined;
  declare problem: unknown;

  override willUpdate(changed: PropertyValues): void {
    const previous = changed.get("record") as SourceRecord | undefined;
    if (previous && previous.resource.id !== this.record.resource.id) [this.status, this.problem] = [undefined, null];
  }

  override render() {
    const { source, record, status } = this;
    if (source.reader !== "clinician") return nothing;
    if (!source.canRelease(record) && !source.released.has(record.resource.id)) {
      const isOwnSensitive = record.source === source.shift.institution && record.categories.length > 0;
      const isLetter = record.resource.resourceType === "DocumentReference";
      return isOwnSensitive && isLetter ? html`<div class="release"><p role="status">${t("release.sensitive")}</p></div>` : nothing;
    }
    const released = source.releasedVersion(record);
    const result = released ? this.#result(released) : status === "pending" ? "pending" : "";
    return html`<div class="release">
      <p role="status" tabindex="-1">${t(`release.${result || "prompt"}`)}</p>
      <cs-refusal .error=${this.problem}></cs-refusal>
      ${result ? nothing : html`<button ?disabled=${status === "working"} @click=${() => this.#release()}>
        ${t(status === "working" ? "shell.working" : "release.button")}</button>`}
    </div>`;
  }

  #result(released: SourceRecord): string {
    if (released.categories.length > 0) return "sensitive";
    return released.confirmed ? "done" : "unconfirmed";
  }

  async #release(): Promise<void> {
    [this.status, this.problem] = ["working", null];
    try {
      this.status = (await this.source.release(this.record)) ? "done" : "pending";
    } catch (error) {
      [this.status, this.problem] = [undefined, error];
    }
    await this.updateComplete;
    this.querySelector<HTMLElement>("[role=status]")?.focus();
  }
}
customElements.define("cs-release", ReleaseElement);
