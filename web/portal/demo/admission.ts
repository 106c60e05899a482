// <cs-demo-admission> makes St. Anna import the HL7 v2 messages of cli/demo/roles/admission.py.

import { html, nothing, type TemplateResult } from "lit";
import { errorCallout } from "../parts/callout.ts";
import { t } from "../parts/language.js";
import { Part } from "../parts/part.js";

class DemoAdmission extends Part {
  static override properties = { progress: { state: true }, failure: { state: true } };
  declare progress: "sending" | "sent" | undefined;
  declare failure: string | undefined;

  async #send(): Promise<void> {
    if (this.progress === "sending") return;
    [this.progress, this.failure] = ["sending", undefined];
    try {
      // The page's own referrer policy would make the browser hide the origin, which the server checks.
      const response = await fetch("/admission", { method: "POST", referrerPolicy: "same-origin" });
      if (!response.ok) this.failure = t("demo.admit.failed", { reason: await response.text() });
    } catch {
      this.failure = t("demo.offline");
    }
    this.progress = this.failure ? undefined : "sent";
  }

  override render(): TemplateResult {
    return html`<p role="status">${this.progress ? t(`demo.admit.${this.progress}`) : nothing}</p>
      ${this.failure ? errorCallout(this.failure) : nothing}
      <button class="button" @click=${() => this.#send()}>${t("demo.admit")}</button>`;
  }
}
customElements.define("cs-demo-admission", DemoAdmission);
