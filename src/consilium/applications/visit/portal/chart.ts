// What appointments add to a chart: booking, the current appointment with its video call, and the open Encounter.

import { html, nothing } from "lit";
import type { ChartAction, ChartExtension, ChartPage } from "consilium-web/portal/chart/extensions.ts";
import { openChart } from "consilium-web/portal/chart/open-chart.ts";
import { successCallout } from "consilium-web/portal/parts/callout.ts";
import { Api, t } from "consilium-web/portal/parts/kit.ts";
import { addTexts } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import { permissionsOf } from "consilium-web/portal/parts/permissions.ts";
import { formatInZone } from "consilium-web/portal/parts/time-zone.ts";
import "./appointment.ts";
import "./chart-booking.ts";
import { canCheckIn, type Entry, kindOf, loadEntries, statusTag } from "./entries.ts";
import de from "./texts/de.js";
import en from "./texts/en.js";
import { DAY_MS } from "./times.js";
import "./walk-in.ts";

const REFRESH_INTERVAL_MS = 15_000;
const ACCOUNTS_MAX = 16;
const START_FORMAT: Intl.DateTimeFormatOptions = { weekday: "short", day: "numeric", month: "short", hour: "numeric", minute: "2-digit" };

/** Calls `run` at an interval for as long as the element is on the page. */
class Repeater extends Part {
  declare run: () => Promise<void>;
  #timer = 0;

  override connectedCallback(): void {
    super.connectedCallback();
    this.#timer = window.setInterval(() => document.hidden || void this.run(), REFRESH_INTERVAL_MS);
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    clearInterval(this.#timer);
  }
}
customElements.define("cs-appointment-refresh", Repeater);

class Appointments implements ChartExtension {
  readonly #page: ChartPage;
  readonly #mayBook: boolean;
  #entries: Entry[] = [];
  #openEncounter: object | null = null;
  #error: unknown = null;
  #confirmation = "";
  #lastRefresh: Promise<void> = Promise.resolve();

  constructor(page: ChartPage, mayBook: boolean) {
    [this.#page, this.#mayBook] = [page, mayBook];
  }

  /** Loads run one after the other, so that an old response cannot replace a newer one. It never rejects. */
  refresh(): Promise<void> {
    const { shift, patient, source } = this.#page;
    this.#lastRefresh = this.#lastRefresh.then(async () => {
      try {
        const { appointments } = await loadEntries(shift, { patient: [patient, ...source.linkedAccounts].slice(0, ACCOUNTS_MAX) });
        const isOpen = appointments.some((entry) => entry.status === "arrived");
        const open = isOpen ? await new Api(shift, "visit").get<{ encounter: object | null }>("encounters/open", { patient }) : null;
        [this.#entries, this.#openEncounter, this.#error] = [appointments, open?.encounter ?? null, null];
      } catch (error) {
        this.#error = error;
      }
      this.#page.requestUpdate();
    });
    return this.#lastRefresh;
  }

  encounter(): object | null {
    return this.#openEncounter;
  }

  actions(): ChartAction[] {
    const book: ChartAction = { id: "book", label: t("chartBooking.title"), panel: ({ replaces }) => this.#bookingPanel(replaces) };
    const walkIn: ChartAction = { id: "walk-in", label: t("walkIn.title"), isHidden: true, panel: () => this.#walkInPanel() };
    return [...(this.#mayBook ? [book, walkIn] : []), { id: "appointment", label: t("appointments.panel"), isHidden: true, panel: ({ visit }) => this.#panel(visit) }];
  }

  get #current(): Entry[] {
    return this.#entries.filter(({ status, end_ms: endMs }) => status === "arrived" || (status === "booked" && endMs > Date.now() - DAY_MS));
  }

  notice(): unknown {
    return html`<cs-refusal .error=${this.#error} .retry=${() => this.refresh()}></cs-refusal>
      ${this.#current.some(canCheckIn) ? html`<cs-appointment-refresh .run=${() => this.refresh()}></cs-appointment-refresh>` : nothing}`;
  }

  visits(): unknown[] {
    const label = (entry: Entry): string => [formatInZone(entry.start_ms, START_FORMAT, entry.time_zone), kindOf(entry)].join(" · ");
    return this.#current.toSorted((a, b) => Number(b.status === "arrived") - Number(a.status === "arrived") || a.start_ms - b.start_ms)
      .map((entry) => html`<span class="chart-appointment">${entry.status === "booked" && !entry.is_suspended ? nothing : statusTag(entry)}
        <button type="button" class="link" title=${entry.service || nothing} @click=${() => this.#open(entry)}>${label(entry)}</button>
        ${entry.status === "arrived" && entry.patient !== this.#page.patient ? t("appointments.otherAccount") : nothing}</span>`);
  }

  /** An Encounter holds only the notes and orders of its own account, so a linked account's appointment opens that chart. */
  #open(entry: Entry): void {
    this.#confirmation = "";
    if (entry.patient === this.#page.patient) this.#page.openPanel("appointment", { visit: entry.id });
    else openChart(this.#page.shift, entry.patient, "appointment", { visit: entry.id });
  }

  #panel(visit: string | undefined): unknown {
    const entry = this.#entries.find(({ id }) => id === visit);
    const changed = async (confirmation: string): Promise<void> => {
      await this.refresh();
      this.#confirmation = confirmation || this.#confirmation;
      this.#page.requestUpdate();
      void this.#page.source.refresh();
    };
    if (!entry) return html`<p>${t("visits.gone")}</p>`;
    return html`${successCallout(this.#confirmation)}
      <cs-appointment .shift=${this.#page.shift} .chart=${this.#page} .entry=${entry} .changed=${changed}></cs-appointment>`;
  }

  #bookingPanel(replaces: string | undefined): unknown {
    const booked = async (confirmation: string): Promise<void> => {
      if (replaces) this.#page.closePanel("appointment");
      await this.refresh();
      this.#page.closePanel("book", confirmation);
      void this.#page.source.refresh();
    };
    const openWalkIn = (): void => {
      this.#page.closePanel("book");
      this.#page.openPanel("walk-in");
    };
    return html`<cs-chart-booking .chart=${this.#page} .replaces=${this.#entries.find(({ id }) => id === replaces)} .booked=${booked}></cs-chart-booking>
      ${replaces ? nothing : html`<p><button type="button" class="quiet flush" @click=${openWalkIn}>${t("walkIn.title")}</button></p>`}`;
  }

  #walkInPanel(): unknown {
    const checkedIn = async (entry: Entry | undefined): Promise<void> => {
      await this.refresh();
      this.#page.closePanel("walk-in");
      if (entry) this.#open(entry);
      void this.#page.source.refresh();
    };
    return html`<cs-walk-in .shift=${this.#page.shift} .account=${this.#page.patient} .checkedIn=${checkedIn}></cs-walk-in>`;
  }
}

export async function extendChart(page: ChartPage): Promise<ChartExtension | null> {
  const permissions = await permissionsOf(page.shift);
  if (!permissions.has("visit.book") && !permissions.has("visit.conduct")) return null;
  addTexts({ en, de });
  const appointments = new Appointments(page, permissions.has("visit.book"));
  await appointments.refresh();
  // The patient's other accounts are known only after the chart has loaded.
  void page.source.whenLoaded().then(() => (page.source.linkedAccounts.length ? appointments.refresh() : undefined));
  return appointments;
}
