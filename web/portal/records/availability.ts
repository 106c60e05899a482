// <cs-availability .source kind="allergies" .empty> says why a list is empty or may be incomplete. Only a list that is certainly
// complete says "None recorded", or nothing if it has entries.

import { html, nothing } from "lit";
import type { Category } from "../../clinical/index.ts";
import { t } from "../parts/language.js";
import { isCutOff } from "../parts/outage.ts";
import { SourceElement } from "./source-element.ts";
import type { ChartSource } from "./source.ts";

/** A patient can keep entries out of these lists, so each always has the same notice, which does not reveal the choice. */
const DECLINABLE: ReadonlySet<Category> = new Set(["medications", "immunizations", "encounters", "appointments", "other"]);

/** Returns the notice that a kind of list always carries, or "". `formats/clinical/reconcile.py` has the same text. */
export const standingNotice = (kind: Category): string => (DECLINABLE.has(kind) ? t("availability.notice") : "");

/** Returns the sentences for a list, or "" if it needs none. */
export function availabilityText(source: ChartSource, kind: Category, isEmpty: boolean, notice = standingNotice(kind)): string {
  const state = source.availability(kind);
  if (state === "loading") return t("availability.loading");
  const emptyText = isEmpty ? t(notice || isCutOff() ? "availability.noneShown" : "availability.none") : "";
  const sentences = state === "complete" ? [emptyText]
    : state === "partial" && (notice || isCutOff()) ? [emptyText, t("availability.partial.some")] : [t(`availability.${state}.${isEmpty ? "empty" : "some"}`)];
  if (state === "linked" && source.scope?.sensitive !== "all") sentences.push(t("availability.partial.some"));
  return [...sentences, notice].filter(Boolean).join(" ");
}

/** Returns only what is particular to one list, for a chart whose banner states the limits that all lists share. */
function briefText(source: ChartSource, kind: Category, isEmpty: boolean, isFiltered: boolean): string {
  const state = source.availability(kind);
  // The line above a clinician's chart already says that records are missing.
  if (state === "failed" && source.reader === "clinician") return isEmpty ? t("availability.noneLoaded") : "";
  if (state === "loading" || state === "failed") return availabilityText(source, kind, isEmpty, "");
  if (!isEmpty) return "";
  if (state === "withheld" && source.reader === "clinician" && source.records.length) return t("availability.noneVisible");
  if (state === "withheld" || state === "ended" || state === "linked") return t(`availability.${state}.empty`);
  return t(state === "complete" && !isFiltered && !isCutOff() && !standingNotice(kind) ? "availability.none" : "availability.noneShown");
}

class AvailabilityElement extends SourceElement {
  static override properties = { kind: {}, empty: { type: Boolean }, brief: { type: Boolean }, filtered: { type: Boolean } };

  declare kind: Category;
  /** Whether the list has no entries. */
  declare empty: boolean;
  /** Whether a banner above the list states the chart's limits. */
  declare brief: boolean;
  /** Whether the reader has hidden sensitive records. Only a brief text considers this. */
  declare filtered: boolean;

  override render() {
    const text = this.brief ? briefText(this.source, this.kind, this.empty, this.filtered) : availabilityText(this.source, this.kind, this.empty);
    const state = this.source.availability(this.kind);
    const isOnlyNotice = text === standingNotice(this.kind);
    return text ? html`<p class="availability ${state === "loading" ? "busy" : ""} ${isOnlyNotice ? "standing" : ""}" data-state=${state}>${text}</p>` : nothing;
  }
}
customElements.define("cs-availability", AvailabilityElement);
