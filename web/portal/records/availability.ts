// <cs-availability .source kind="allergies" .empty> says why a list is empty or may be incomplete. It renders nothing for a
// complete list with entries. Only a complete list says "None recorded".

import { html, nothing } from "lit";
import type { Category } from "../../clinical/index.ts";
import { t } from "../parts/language.js";
import { SourceElement } from "./source-element.ts";
import type { ChartSource } from "./source.ts";

/** Returns the sentence for a list, or "" if it needs none. */
export function availabilityText(source: ChartSource, kind: Category, isEmpty: boolean): string {
  const state = source.availability(kind);
  if (state === "complete") return isEmpty ? t("availability.none") : "";
  if (state === "loading") return t("availability.loading");
  return t(`availability.${state}.${isEmpty ? "empty" : "some"}`);
}

class AvailabilityElement extends SourceElement {
  static override properties = { kind: {}, empty: { type: Boolean } };

  declare kind: Category;
  /** Whether the list has no entries. */
  declare empty: boolean;

  override render() {
    const text = availabilityText(this.source, this.kind, this.empty);
    const state = this.source.availability(this.kind);
    return text ? html`<p class="availability ${state === "loading" ? "busy" : ""}" data-state=${state}>${text}</p>` : nothing;
  }
}
customElements.define("cs-availability", AvailabilityElement);
