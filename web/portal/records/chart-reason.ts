// <cs-chart-reason .source> asks a staff member without a treatment relationship why they open the chart (strict mode).

import { html } from "lit";
import { t } from "../parts/language.js";
import type { ClinicianSource } from "./clinician-source.ts";
import { SourceElement } from "./source-element.ts";

/** The limits of gateway/shared/gate/reasons.py. */
const REASON_CHARS_MIN = 3;
const REASON_CHARS_MAX = 200;

class ChartReason extends SourceElement<ClinicianSource> {
  static override properties = { isBusy: { state: true } };

  declare isBusy: boolean;

  override firstUpdated(): void {
    this.querySelector("input")?.focus();
  }

  override render() {
    return html`<form class="chart-notice strong" aria-labelledby="reason-title" @submit=${this.#submit}>
      <h2 id="reason-title">${t("reason.title")}</h2>
      <p id="reason-hint">${t("reason.hint")}</p>
      <label>${t("reason.label")}<input name="reason" required dir="auto" autocomplete="off" aria-describedby="reason-hint"
        pattern=".*\\S.{${REASON_CHARS_MIN - 2},}\\S.*" minlength=${REASON_CHARS_MIN} maxlength=${REASON_CHARS_MAX}></label>
      <button ?disabled=${this.isBusy}>${t("reason.open")}</button></form>`;
  }

  #submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    this.isBusy = true;
    await this.source.openWithReason(this.querySelector("input")!.value);
    this.isBusy = false;
  };
}
customElements.define("cs-chart-reason", ChartReason);
