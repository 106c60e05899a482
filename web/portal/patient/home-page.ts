// The lower half of *Home*: a tile for each part of the record, with the names of the current medicines, and the care plans.
// `overview.ts` renders the tasks and the next appointment above it.

import { html, nothing } from "lit";
import { isTracked } from "../../clinical/care-plans.ts";
import type { Listed } from "../areas.js";
import { contextOf, isSensitive, type PortalChart, type PortalItem } from "../chart/context.ts";
import { WalletChartPage } from "../chart/wallet-chart-page.ts";
import { canOpen } from "../family/restrictions.ts";
import { icon } from "../parts/icons.ts";
import { language, t } from "../parts/language.js";
import { learnPersonName } from "../parts/people.ts";
import { homePrescriptions } from "../records/load-order.ts";
import "../records/chart-status.ts";
import { cardList } from "./cards.ts";

/** The address and the icon of each tile after *Medicines*. Its text is `home.tile.<icon>`. */
const TILES = [["records/results", "results"], ["records/problems", "problems"], ["records/documents", "documents"], ["sharing", "sharing"],
  ["bills", "bills"], ["offline", "first-aid"]];

/** Others may see the screen, so *Home* only counts a sensitive medicine. A paused one must not look as if it were taken. */
const isNamed = ({ entries, medication }: PortalItem): boolean => !medication?.isPaused && !entries.some(({ record }) => isSensitive(record));

class HomePage extends WalletChartPage {
  declare allPages: Listed[];
  #chart!: PortalChart;
  #inputs: unknown[] = [];

  override willUpdate(): void {
    const { source, prescriptions } = this;
    if (!prescriptions.isLoading) homePrescriptions.end();
    const inputs = [source.records, source.loading, prescriptions, language()];
    if (inputs.every((input, index) => input === this.#inputs[index])) return;
    this.#inputs = inputs;
    // Unless its issuer calls a prescription ordinary, only the chart says whether it is sensitive.
    this.#chart = contextOf(source, [...source.records, ...prescriptions.records.filter(({ isOrdinary }) => isOrdinary || !source.loading)], false).chart;
    if (!this.isOwn) void learnPersonName(this.session, this.patient, this.#chart.banner.name);
  }

  #canOpen(name: string): boolean {
    return canOpen(this, this.allPages.find((page) => page.name === name));
  }

  override render(): unknown {
    const hasPlans = this.source.records.some(({ resource }) => isTracked(resource));
    // Most patients have no plan, so the first view does not load the cards.
    if (hasPlans && !this.source.loading) import("../care-plans/home-cards.ts").catch(() => {}); // The plans are also among the records.
    const tile = (address: string, name: string, detail: unknown = nothing) =>
      html`<li class=${name}>${icon(name)}<div><a href="#/${address}">${t(`home.tile.${name}`)}</a>${detail}</div></li>`;
    return html`${this.#canOpen("visits") ? nothing : this.#appointment()}
      <h2>${t(this.isOwn ? "home.title" : "home.title.theirs")}</h2>
      <ul class="link-cards tiles">${tile("medicines", "medicines", this.#medicines())}
        ${TILES.filter(([address]) => this.#canOpen(address.split("/")[0])).map(([address, name]) => tile(address, name))}</ul>
      ${this.source.failure || this.source.access !== "open" ? html`<cs-chart-status .source=${this.source}></cs-chart-status>` : nothing}
      ${hasPlans ? html`<cs-plan-cards .source=${this.source}></cs-plan-cards>` : nothing}`;
  }

  /** A relative, or a network without bookings, has only the chart's appointments. */
  #appointment(): unknown {
    const next = this.#chart.upcoming.find(({ confirmed, date }) => confirmed && date);
    return next ? html`<h2>${t("home.appointment")}</h2>${cardList([{ page: "records", href: "#/records/encounters",
      title: () => next.date?.text ?? "", detail: () => (isSensitive(next.record) ? "" : next.title) }], () => icon("appointments"))}` : nothing;
  }

  #medicines(): unknown {
    const { source, prescriptions } = this;
    const { current, unconfirmed } = this.#chart.medications;
    const names = current.filter(isNamed).map(({ title }) => title);
    const count = current.length + unconfirmed.length - names.length;
    const state = source.availability("medications");
    const isLoading = state === "loading" || prescriptions.isLoading;
    const note = isLoading ? (names.length ? "home.medicines.loading" : "shell.loading") : state === "failed" || prescriptions.isIncomplete ? "home.medicines.failed"
      : state === "linked" && source.scope?.sensitive === "all" ? "home.medicines.linked" : state !== "complete" ? "home.medicines.withheld"
      : names.length || count ? "" : "home.medicines.none";
    const parts = [...names.map((name) => html`<bdi class="name-of">${name}</bdi>`), ...(count ? [t("home.medicines.more", { count })] : [])];
    return html`<p data-section="medicines">${parts.map((part, index) => html`${index ? " · " : ""}${part}`)}</p>
      ${note ? html`<p class=${isLoading ? "busy" : ""}>${t(note)}</p>` : nothing}`;
  }
}
customElements.define("cs-home", HomePage);
