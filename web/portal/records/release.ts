// <cs-release .source .record> prompts a clinician to release a restricted document of their institution as general, and
// reports the progress and the result. It renders nothing for other readers and records.

import { type PropertyValues, html, nothing } from "lit";
import { Refused, isAway } from "../../client/refused.js";
import { pause } from "../../client/rpc.js";
import { t } from "../parts/language.js";
import { progressBar } from "../parts/progress.ts";
import "../parts/refusal.js";
import type { ClinicianSource } from "./clinician-source.ts";
import { SourceElement } from "./source-element.ts";
import type { SourceRecord } from "./source.ts";

const POLL_MS = 500;
/** The new version normally reaches the chart within this many polls after the write, or after the last copy. */
const QUIET_POLLS_MAX = 40;

/** What is known about the request. The gateway finishes a `lost` one, although the browser has stopped waiting for it. */
type Request = { state: "open" | "accepted" | "lost" | "refused"; error?: unknown };

class ReleaseElement extends SourceElement<ClinicianSource> {
  static override properties = { record: { attribute: false }, status: { state: true }, fraction: { state: true }, problem: { state: true } };

  declare record: SourceRecord;
  declare status: "working" | "pending" | undefined;
  /** How much of a large file has been copied, from 0 to 1. */
  declare fraction: number | undefined;
  declare problem: unknown;

  override willUpdate(changed: PropertyValues): void {
    const previous = changed.get("record") as SourceRecord | undefined;
    if (previous && previous.resource.id !== this.record.resource.id) [this.status, this.fraction, this.problem] = [undefined, undefined, null];
    const isNew = changed.has("record") && previous?.resource.id !== this.record.resource.id;
    if (isNew && this.source.reader === "clinician" && this.source.canRelease(this.record)) void this.#resume(this.record);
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
    const fraction = status === "working" && !result ? this.fraction : undefined;
    return html`<div class="release">
      <p role="status" tabindex="-1">${t(`release.${result || (fraction === undefined ? "prompt" : "copying")}`)}</p>
      ${fraction === undefined ? nothing : progressBar(fraction, t("release.progress"))}
      <cs-refusal .error=${this.problem}></cs-refusal>
      ${result ? nothing : html`<button ?disabled=${status === "working"} @click=${() => this.#release()}>
        ${t(status === "working" ? "shell.working" : "release.button")}</button>`}
    </div>`;
  }

  #result(released: SourceRecord): string {
    if (released.categories.length > 0) return "sensitive";
    return released.confirmed ? "done" : "unconfirmed";
  }

  /** Shows a release that this user has started before she left the page. */
  async #resume(record: SourceRecord): Promise<void> {
    const copies = await this.source.copyProgress(record).catch(() => []);
    if (!this.status && copies.some(({ state }) => state === "running")) await this.#follow(record, { state: "lost" });
  }

  async #release(): Promise<void> {
    const request: Request = { state: "open" };
    this.source.release(this.record).then(() => (request.state = "accepted"), (error) => Object.assign(request, { state: isAway(error) ? "lost" : "refused", error }));
    await this.#follow(this.record, request);
    await this.updateComplete;
    this.querySelector<HTMLElement>("[role=status]")?.focus();
  }

  /** Waits until the chart has the new version, the release has failed, or nothing has happened for a while. */
  async #follow(record: SourceRecord, request: Request): Promise<void> {
    const { source } = this;
    const isShown = () => this.isConnected && this.record.resource.id === record.resource.id;
    [this.status, this.fraction, this.problem] = ["working", undefined, null];
    source.released.add(record.resource.id);
    let [quietPolls, hasCopied] = [0, false];
    while (isShown() && !source.releasedVersion(record) && request.state !== "refused" && quietPolls < QUIET_POLLS_MAX) {
      await pause(POLL_MS);
      const copies = request.state === "accepted" ? [] : await source.copyProgress(record).catch(() => []);
      const [isRunning, failure] = [copies.some(({ state }) => state === "running"), copies.find(({ state }) => state === "failed")];
      const sum = (field: "copied_bytes" | "total_bytes") => copies.reduce((bytes, copy) => bytes + copy[field], 0);
      hasCopied ||= copies.length > 0;
      if (copies.length > 0 && isShown()) this.fraction = sum("copied_bytes") / sum("total_bytes");
      if (request.state === "lost" && !isRunning && (failure || !hasCopied)) {
        Object.assign(request, { state: "refused", error: failure ? new Refused(failure.error || "rpc.timeout") : request.error });
      }
      quietPolls = isRunning || request.state === "open" ? 0 : quietPolls + 1;
    }
    if (!isShown()) return;
    const isStored = request.state === "accepted" || Boolean(source.releasedVersion(record));
    [this.status, this.problem] = isStored ? ["pending", null] : [undefined, request.error ?? new Refused("rpc.timeout")];
  }
}
customElements.define("cs-release", ReleaseElement);
