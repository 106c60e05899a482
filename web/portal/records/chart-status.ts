// <cs-chart-status .source> stands above a chart. It says what the chart lacks and why, and what the reader can do about it.

import { html, nothing } from "lit";
import { resultFor } from "../emergency/results.ts";
import { has, listed, t } from "../parts/language.js";
import { progressBar } from "../parts/progress.ts";
import "../parts/refusal.js";
import "./chart-reason.ts";
import type { ClinicianSource } from "./clinician-source.ts";
import { SourceElement } from "./source-element.ts";

/** The institutions are working, but lack the records or their keys. */
const LOST = new Set(["custodian.no_share", "gateway.records_missing", "vault.unknown"]);

class ChartStatus extends SourceElement {
  static override properties = { isRetrying: { state: true } };

  declare isRetrying: boolean;

  override render() {
    const { source } = this;
    return html`
      <div role="status">${this.#progress()}${this.#access()}</div>
      ${source.failure ? this.#failure() : nothing}
      ${source.reader === "clinician" ? this.#clinician(source as ClinicianSource) : nothing}`;
  }

  #progress() {
    const { loading, progress: { count, total } } = this.source;
    if (this.source.isArriving) return html`<p class="busy">${t("source.arriving")}</p>`;
    if (!loading) return nothing;
    return total ? html`<p class="busy">${t("source.loading", { count: total })}${progressBar(count / total, t("shell.loading"))}</p>`
      : html`<p class="busy">${t("shell.loading")}</p>`;
  }

  #access() {
    const { access, ended, reader, scope } = this.source;
    if (access !== "open") return html`<p class="chart-notice strong">${t(`source.${access}.${reader}`)}</p>`;
    if (ended === "sensitive") return html`<p class="chart-notice strong">${t("source.ended.sensitive")}</p>`;
    // The chart's banner tells a clinician.
    if (!scope || reader === "clinician" || (scope.general === "all" && scope.sensitive === "all")) return nothing;
    if (reader === "link" || reader === "relative") return html`<p class="chart-notice">${t(`source.withheld.${reader}`)}</p>`;
    return html`<details class="chart-notice"><summary>${t("source.withheld.representative")}</summary><p>${t("source.withheld.representative.how")}</p></details>`;
  }

  #failure() {
    const { failure } = this.source;
    if ((failure as { code?: string }).code === "gateway.reason_required") return html`<cs-chart-reason .source=${this.source}></cs-chart-reason>`;
    const cause = html`<cs-refusal .error=${failure}></cs-refusal>`;
    if ((failure as { code?: string }).code === "policy.denied") return cause; // Trying again cannot help.
    if (LOST.has((failure as { code?: string }).code ?? "")) return html`<p class="chart-notice strong" role="alert">${t("source.lost")}</p>`;
    // The error catalogue addresses operators, so its texts start collapsed.
    const hasPlainText = has(`refused.${(failure as { code?: string }).code}`);
    return html`<div class="chart-notice strong"><p role="alert">${t("source.failed")}</p>
      <button class="second" ?disabled=${this.isRetrying} @click=${() => this.#retry()}>${t(this.isRetrying ? "shell.working" : "shell.again")}</button>
      ${hasPlainText ? cause : html`<details><summary>${t("source.failed.details")}</summary>${cause}</details>`}</div>`;
  }

  #clinician(source: ClinicianSource) {
    const count = source.records.filter((record) => source.canRelease(record) && !source.releasedVersion(record)).length;
    // A released version is another line of the chart, so the confirmation cannot stay next to the button.
    const released = source.records.filter((record) => source.released.has(record.resource.id) && record.categories.length === 0).length;
    return html`${source.linkedAccounts.map((account) => html`<p class="chart-notice strong">${t("source.linked")}
        <a href="#/chart/${account}">${t("source.linked.open")}</a></p>`)}
      ${this.#exchange(source)}
      ${source.rolePurpose ? html`<p class="chart-notice strong">${t(source.rolePurpose === "HPAYMT" ? "source.role.payment" : "source.role")}</p>` : nothing}
      ${count > 0 ? html`<p class="chart-notice">${t("release.waiting", { count })}</p>` : nothing}
      <div role="status">${released > 0 ? html`<p class="chart-notice">${t("release.count", { count: released })}</p>` : nothing}</div>`;
  }

  #exchange({ exchange, shift, patient, purpose }: ClinicianSource) {
    // After an emergency search, the emergency banner says what that search has left out.
    if (!exchange || (purpose === "BTG" && resultFor(shift, patient))) return nothing;
    const sentences = [
      exchange.doubtful.length > 0 && t("source.doubtful", { names: listed(exchange.doubtful) }),
      exchange.is_unasked && t("source.unasked"),
      exchange.not_searched.length > 0 && t("source.notSearched", { names: listed(exchange.not_searched) }),
    ];
    return html`<p class="chart-notice strong">${sentences.filter(Boolean).join(" ")}</p>`;
  }

  async #retry(): Promise<void> {
    this.isRetrying = true;
    await this.source.refresh();
    this.isRetrying = false;
  }
}
customElements.define("cs-chart-status", ChartStatus);
