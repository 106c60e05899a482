// <cs-image-stack> shows the images of one series. The reader moves through them with the wheel, the slider or its arrow keys.

import { html, nothing, type PropertyValues } from "lit";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import type { DisplayWindow, Instance, StudyImages } from "./images.ts";
import { t } from "./texts.ts";

export interface Frame {
  instance: Instance;
  frame: number;
}

const OPPOSITES: Record<string, string> = { R: "L", L: "R", A: "P", P: "A", H: "F", F: "H" };

/** Labels the image's edges with the patient's directions, and names the side of a paired body part. */
function sideLabels({ orientation = "", laterality = "" }: Instance): unknown {
  const [right, bottom] = orientation;
  const edges = OPPOSITES[right] && OPPOSITES[bottom] ? Object.entries({ left: OPPOSITES[right], right, top: OPPOSITES[bottom], bottom }) : [];
  return [edges.map(([edge, letter]) => html`<abbr class="side ${edge}" title=${t(`imaging.side.${letter}`)}>${letter}</abbr>`),
    ["R", "L"].includes(laterality) ? html`<span class="side corner">${t(`imaging.side.${laterality}`)}</span>` : nothing];
}

class ImageStack extends Part {
  static override properties = {
    images: { attribute: false }, frames: { attribute: false }, window: { attribute: false },
    position: { state: true }, shown: { state: true }, problem: { state: true },
  };
  declare images: StudyImages;
  declare frames: Frame[];
  declare window: DisplayWindow | undefined;
  declare position: number;
  /** What the canvas has, which follows `position` after a delay. */
  declare shown: { frame: Frame; window?: DisplayWindow; isDrawn: boolean } | undefined;
  declare problem: unknown;
  #isDrawing = false;

  override willUpdate(changed: PropertyValues): void {
    if (changed.has("frames")) [this.position, this.shown] = [0, undefined];
  }

  override updated(changed: PropertyValues): void {
    if (["frames", "position", "window"].some((name) => changed.has(name))) void this.#draw();
  }

  /** Draws the chosen image. It skips those that the reader passes while one is loading. */
  async #draw(): Promise<void> {
    if (this.#isDrawing) return;
    [this.#isDrawing, this.problem] = [true, undefined];
    try {
      while (this.isConnected && (this.shown?.frame !== this.frames[this.position] || this.shown.window !== this.window)) {
        const [frame, { window }] = [this.frames[this.position], this];
        const bitmap = await this.images.render(frame.instance, frame.frame, window);
        if (!this.frames.includes(frame)) continue;
        const canvas = this.querySelector("canvas");
        if (bitmap && canvas) Object.assign(canvas, { width: bitmap.width, height: bitmap.height }).getContext("2d")?.drawImage(bitmap, 0, 0);
        bitmap?.close();
        this.shown = { frame, window, isDrawn: bitmap !== null };
      }
    } catch (error) {
      [this.problem, this.shown] = [error, undefined];
    }
    this.#isDrawing = false;
  }

  #turnWheel(event: WheelEvent): void {
    const position = this.position + Math.sign(event.deltaY);
    if (event.ctrlKey || !this.frames[position]) return;
    event.preventDefault();
    this.position = position;
  }

  override render(): unknown {
    const { frames, shown } = this;
    const caption = shown ? t("imaging.position", { number: frames.indexOf(shown.frame) + 1, total: frames.length }) : "";
    return html`<div class="screen" @wheel=${(event: WheelEvent) => this.#turnWheel(event)}>
        <canvas role="img" aria-label=${caption} ?hidden=${!shown?.isDrawn}></canvas>
        ${shown?.isDrawn ? sideLabels(shown.frame.instance) : nothing}
        ${shown?.isDrawn || this.problem ? nothing : html`<p>${t(shown ? "imaging.undisplayable" : "shell.loading")}</p>`}</div>
      ${frames.length > 1 ? html`<input type="range" min="1" max=${frames.length} aria-label=${t("imaging.image")} .value=${String(this.position + 1)}
        @input=${(event: Event) => (this.position = (event.target as HTMLInputElement).valueAsNumber - 1)}>` : nothing}
      <p class="soft" role="status">${caption}</p>
      <cs-refusal .error=${this.problem} .retry=${() => this.#draw()}></cs-refusal>`;
  }
}
customElements.define("cs-image-stack", ImageStack);
