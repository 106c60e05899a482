// <cs-study-viewer .source .study> shows a study's series, and offers its files. chart/studies.ts loads it on request.

import { html, nothing } from "lit";
import { codes, join, type Json, objects, text } from "../../clinical/elements.ts";
import { actionButton } from "../parts/action-button.ts";
import { downloadStream } from "../parts/download.ts";
import { Part } from "../parts/part.js";
import type { ClinicianSource } from "../records/clinician-source.ts";
import type { ChartSource } from "../records/source.ts";
import { gatewayImages } from "./gateway-images.ts";
import type { DisplayWindow, Instance, StudyImages } from "./images.ts";
import "./stack.ts";
import type { Frame } from "./stack.ts";
import { t } from "./texts.ts";
import { walletImages } from "./wallet-images.ts";

interface Series {
  name: string;
  modality: string;
  frames: Frame[];
}

/** The usual ranges of Hounsfield units. */
const CT_WINDOWS: Record<string, DisplayWindow> = { tissue: [400, 40], lung: [1500, -600], bone: [1800, 400], brain: [80, 40] };

/** Returns the series that this record lists. A study's scanned pages are another record with the same UID. */
function seriesOf(study: Json, instances: Instance[]): Series[] {
  const instancesBySeries = Map.groupBy(instances, ({ series }) => series);
  return objects(study.series).map(({ uid, modality, description }) => ({
    name: join([...codes(modality), text(description)], " · "),
    modality: codes(modality)[0],
    frames: (instancesBySeries.get(text(uid)) ?? []).flatMap((instance) => Array.from({ length: instance.frames }, (_, frame) => ({ instance, frame }))),
  }));
}

class StudyViewer extends Part {
  static override properties = { series: { state: true }, chosen: { state: true }, windowName: { state: true }, problem: { state: true } };
  declare source: ChartSource;
  declare study: Json;
  declare series: Series[];
  declare chosen: Series | undefined;
  declare windowName: string;
  declare problem: unknown;
  #images: StudyImages | undefined;
  #lifetime = new AbortController();

  override connectedCallback(): void {
    super.connectedCallback();
    this.#lifetime = new AbortController();
    void this.#load();
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    this.#lifetime.abort();
  }

  async #load(): Promise<void> {
    const [{ source, study }, { signal }] = [this, this.#lifetime];
    this.problem = undefined;
    try {
      this.#images = await (source.reader === "clinician" ? gatewayImages(source as ClinicianSource, study, signal) : walletImages(source, study, signal));
      this.series = seriesOf(study, this.#images.instances);
      this.chosen = this.series.find(({ frames }) => frames.length) ?? this.series[0];
    } catch (error) {
      if (!signal.aborted) this.problem = error;
    }
  }

  #choices(): unknown {
    const choose = (event: Event) => (this.chosen = this.series[(event.target as HTMLSelectElement).selectedIndex]);
    return html`<div class="study-choices"><label>${t("imaging.series")}<select @change=${choose}>${this.series.map((series) =>
      html`<option ?selected=${series === this.chosen}>${series.name} (${series.frames.length})</option>`)}</select></label>
      <label ?hidden=${this.chosen?.modality !== "CT"}>${t("imaging.window")}
        <select @change=${(event: Event) => (this.windowName = (event.target as HTMLSelectElement).value)}>
          ${["recorded", ...Object.keys(CT_WINDOWS)].map((name) => html`<option value=${name}>${t(`imaging.window.${name}`)}</option>`)}</select></label></div>`;
  }

  override render(): unknown {
    const [images, { chosen }] = [this.#images, this];
    if (this.problem) return html`<cs-refusal .error=${this.problem} .retry=${() => this.#load()}></cs-refusal>`;
    if (!images) return html`<p class="busy" role="status">${t("shell.loading")}</p>`;
    const fileName = `${join(["study", /^[\d-]*/.exec(text(this.study.started))?.[0] ?? ""], "-")}.zip`;
    return html`<p class="not-diagnostic">${t("imaging.notDiagnostic")}</p>${this.#choices()}
      ${chosen?.frames.length
        ? html`<cs-image-stack .images=${images} .frames=${chosen.frames} .window=${chosen.modality === "CT" ? CT_WINDOWS[this.windowName] : undefined}></cs-image-stack>`
        : html`<p>${t("imaging.noImages")}</p>`}
      <div class="buttons first">${actionButton({ label: t("imaging.download"), run: () => downloadStream(fileName, () => images.archive()) })}
        ${images.viewerUrl ? html`<a class="button second" href=${images.viewerUrl} target="_blank" rel="noopener noreferrer">${t("imaging.ownViewer")}</a>` : nothing}</div>`;
  }
}
customElements.define("cs-study-viewer", StudyViewer);
