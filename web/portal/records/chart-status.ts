// <cs-chart-status .source> stands above a patient's or a guest's chart. It says what the chart lacks and why, and what the reader can do about it.

import { html, nothing } from "lit";
import { has, t } from "../parts/language.js";
import { progressBar } from "../parts/progress.ts";
import "../parts/refusal.js";
import { isAccountLink } from "./account-links.ts";
import { SourceElement } from "./source-element.ts";

/** The institutions are working, but lack the records or their keys. */
export const LOST = new Set(["custodian.no_share", "gateway.records_missing", "vault.unknown"]);

class ChartStatus extends SourceElement {
  static override properties = { isRetrying: { state: true } };

  declare isRetrying: boolean;

  override render() {
    const { source } = this;
    return html`
      <div role="status">${this.#progress()}${this.#access()}
        ${source.records.some(isAccountLink) ? html`<p class="chart-notice">${t("source.otherAccounts")}</p>` : nothing}</div>
      ${source.failure ? this.#failure() : nothing}`;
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
    if (!scope || (scope.general === "all" && scope.sensitive === "all")) return nothing;
    if (reader === "link" || reader === "relative") return html`<p class="chart-notice">${t(`source.withheld.${reader}`)}</p>`;
    return html`<details class="chart-notice"><summary>${t("source.withheld.representative")}</summary><p>${t("source.withheld.representative.how")}</p></details>`;
  }

  #failure() {
    const { failure } = this.source;
    const cause = html`<cs-refusal .error=${failure}></cs-refusal>`;
    if ((failure as { code?: string }).code === "policy.denied") return cause; // Trying again cannot help.
    if (LOST.has((failure as { code?: string }).code ?? "")) return html`<p class="chart-notice strong" role="alert">${t("source.lost")}</p>`;
    // The error catalogue addresses operators, so its texts start collapsed.
    const hasPlainText = has(`refused.${(failure as { code?: string }).code}`);
    return html`<div class="chart-notice strong"><p role="alert">${t("source.failed")}</p>
      <button class="second" ?disabled=${this.isRetrying} @click=${() => this.#retry()}>${t(this.isRetrying ? "shell.working" : "shell.again")}</button>
      ${hasPlainText ? cause : html`<details><summary>${t("source.failed.details")}</summary>${cause}</details>`}</div>`;
  }

  async #retry(): Promise<void> {
    this.isRetrying = true;
    await this.source.refresh();
    this.isRetrying = false;
  }
}
customElements.define("cs-chart-status", ChartStatus);
