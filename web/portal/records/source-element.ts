// The base class of the elements that show something about a chart source.

import type { PropertyDeclarations } from "lit";
import { Part } from "../parts/part.js";
import { SourceController } from "./controller.ts";
import type { ChartSource } from "./source.ts";
import "./texts.ts";

export class SourceElement<S extends ChartSource = ChartSource> extends Part {
  static override properties: PropertyDeclarations = { source: { attribute: false } };

  declare source: S;
  protected readonly controller = new SourceController(this, () => this.source);
}
