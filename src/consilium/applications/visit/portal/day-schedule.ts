// Today's appointments on the staff's start page (the `schedule` hook).

import { html, nothing } from "lit";
import { requestPanel } from "consilium-web/portal/chart/open-chart.ts";
import { t } from "consilium-web/portal/parts/kit.ts";
import { addTexts } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import { isClinician, permissionsOf } from "consilium-web/portal/parts/permissions.ts";
import "consilium-web/portal/parts/refusal.js";
import { formatInZone } from "consilium-web/portal/parts/time-zone.ts";
import type { Shift } from "consilium-web/portal/shift/shift.js";
import { remember, remembered } from "consilium-web/portal/work/chart-source.js";
import { type Entry, kindOf, loadEntries, nameOf, statusTag } from "./entries.ts";
import de from "./texts/de.js";
import en from "./texts/en.js";

const REFRESH_INTERVAL_MS = 60_000;
const ENTRIES_SHOWN = 12;

class DaySchedule extends Part {
  declare shift: Shift;
  declare conductsVisits: boolean;
  #entries: Entry[] | null = null;
  #isComplete = true;
  #error: unknown = null;
  #timer = 0;

  override connectedCallback(): void {
    super.connectedCallback();
    void this.#load();
    this.#timer = window.setInterval(() => document.hidden || void this.#load(), REFRESH_INTERVAL_MS);
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    clearInterval(this.#timer);
  }

  /** A clinician sees their own appointments and those without a clinician. Reception sees everybody's. */
  async #load(): Promise<void> {
    try {
      const { appointments, is_complete: isComplete } = await loadEntries(this.shift, { from_ms: new Date().setHours(0, 0, 0, 0), days: 2 });
      const midnightMs = new Date().setHours(24, 0, 0, 0);
      const isOwn = ({ clinician }: Entry): boolean => !this.conductsVisits || !clinician || clinician === this.shift.practitioner;
      this.#entries = appointments.filter((entry) => entry.start_ms < midnightMs && ["booked", "arrived"].includes(entry.status) && isOwn(entry))
        .toSorted((first, second) => first.start_ms - second.start_ms);
      [this.#isComplete, this.#error] = [isComplete, null];
    } catch (error) {
      this.#error = error;
    }
    this.requestUpdate();
  }

  #line(entry: Entry): unknown {
    const opensChart = entry.is_linked && this.conductsVisits;
    const selectPanel = (): void => {
      if (!opensChart) return;
      if (!remembered(this.shift, entry.patient)) remember(this.shift, [{ id: entry.patient, name: entry.name, born: entry.born, sex: "", numbers: [] }]);
      requestPanel(this.shift, entry.patient, "appointment", { visit: entry.id });
    };
    return html`<li><div><p class="headline"><a href=${opensChart ? `#/chart/${entry.patient}` : `#/appointments/${entry.id}`} @click=${selectPanel}>
      <b>${formatInZone(entry.start_ms, { timeStyle: "short" }, entry.time_zone)}</b> ${nameOf(entry)}</a>${statusTag(entry)}</p>
      <p class="meta">${[kindOf(entry), entry.reason || entry.service, entry.death && t("appointments.death")].filter(Boolean).join(" · ")}</p></div></li>`;
  }

  override render(): unknown {
    const entries = this.#entries;
    const hasMore = !this.#isComplete || (entries?.length ?? 0) > ENTRIES_SHOWN;
    return html`<h2>${t("daySchedule.title")}</h2><cs-refusal .error=${this.#error} .retry=${() => this.#load()}></cs-refusal>
      ${entries?.length ? html`<ul class="work-items">${entries.slice(0, ENTRIES_SHOWN).map((entry) => this.#line(entry))}</ul>` : nothing}
      ${entries?.length === 0 && !hasMore ? html`<p class="soft">${t("daySchedule.none")}</p>` : nothing}
      ${hasMore ? html`<p><a href="#/appointments">${t("daySchedule.more")}</a></p>` : nothing}`;
  }
}
customElements.define("cs-day-schedule", DaySchedule);

export async function daySchedule(shift: Shift): Promise<unknown> {
  const permissions = await permissionsOf(shift);
  if (!permissions.has("visit.book") && !(await isClinician(shift.session, shift))) return nothing;
  addTexts({ en, de });
  return html`<cs-day-schedule .shift=${shift} .conductsVisits=${permissions.has("visit.conduct")}></cs-day-schedule>`;
}
