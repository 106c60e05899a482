// Offers a study's images in the details of the study and of its report. Neither the images nor the viewer load before the reader asks.

import { html } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { viewableStudies } from "../../clinical/imaging.ts";
import { actionButton } from "../parts/action-button.ts";
import { t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import type { ChartSource } from "../records/source.ts";
import type { ChartContext, PortalEntry } from "./context.ts";

class Study extends Part {
  static override properties = { isOpen: { state: true } };
  declare source: ChartSource;
  declare entry: PortalEntry;
  declare isOpen: boolean;

  async #open(): Promise<void> {
    await import("../imaging/viewer.ts");
    this.isOpen = true;
  }

  override render(): unknown {
    if (this.isOpen) return html`<cs-study-viewer .source=${this.source} .study=${this.entry.record.resource}></cs-study-viewer>`;
    return actionButton({ label: t("chart.images"), subject: this.entry.title, run: () => this.#open() });
  }
}
customElements.define("cs-study", Study);

export const studyButtons = ({ chart, source }: ChartContext, entry: PortalEntry): unknown =>
  viewableStudies(chart, entry).map((study) => keyed(study.recordId, html`<cs-study .source=${source} .entry=${study}></cs-study>`));
