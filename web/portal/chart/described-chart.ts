// The base class of the elements that render a chart. It describes the source's records, and sends them in the event `described`.

import type { PropertyDeclarations } from "lit";
import { language } from "../parts/language.js";
import { SourceElement } from "../records/source-element.ts";
import type { ChartSource } from "../records/source.ts";
import type { KnownIdentity } from "./banner.ts";
import { type ChartContext, contextOf, type PortalRecord } from "./context.ts";
import { loadNames } from "./source-names.ts";

const NO_RECORDS: PortalRecord[] = [];

export class DescribedChart<S extends ChartSource = ChartSource> extends SourceElement<S> {
  static override properties: PropertyDeclarations = { known: { attribute: false }, extraRecords: { attribute: false } };

  /** What the page knows about the patient without the chart. */
  declare known: KnownIdentity | undefined;
  /** Records from applications, such as prescriptions. */
  declare extraRecords: PortalRecord[] | undefined;
  protected context!: ChartContext;
  #inputs: unknown[] = [];

  protected get hidesSensitive(): boolean {
    return false;
  }

  /** Lets a subclass change a new context. */
  protected adapt(context: ChartContext): ChartContext {
    return context;
  }

  /** Describes the records again only if they or the language have changed, because that is the slow step. */
  override willUpdate(): void {
    const { source, extraRecords = NO_RECORDS, hidesSensitive } = this;
    const inputs = [source, source.records, extraRecords, hidesSensitive, language(), source.missingAuthors.join()];
    if (inputs.every((input, index) => input === this.#inputs[index])) return;
    this.#inputs = inputs;
    const records = [...source.records, ...extraRecords];
    const context = contextOf(source, records, hidesSensitive);
    this.context = this.adapt(context);
    void this.#showNames(records);
    this.dispatchEvent(new CustomEvent("described", { detail: context.chart }));
  }

  async #showNames(records: PortalRecord[]): Promise<void> {
    const { session, institution, missingAuthors } = this.source;
    if (!(await loadNames(session, [...records.map((record) => record.source), ...missingAuthors, ...(institution ? [institution.id] : [])]))) return;
    this.context = { ...this.context }; // Lines render again only if their context is another object.
    this.requestUpdate();
  }
}
