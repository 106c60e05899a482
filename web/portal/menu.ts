// The navigation of a user who is logged in. A wide screen has a side menu. A phone has the same menu in a drawer, and
// patients also get a tab bar there.

import "@awesome.me/webawesome/dist/components/badge/badge.js";
import "@awesome.me/webawesome/dist/components/drawer/drawer.js";
import "@awesome.me/webawesome/dist/translations/de.js";
import { html, nothing, type PropertyValues, type TemplateResult } from "lit";
import type { Listed } from "./areas.js";
import { icon } from "./parts/icons.ts";
import { has, number, t } from "./parts/language.js";
import { Part } from "./parts/part.js";

/** The number of items that wait for the user, by menu entry for a patient, and by page for staff. */
export type Counts = Record<string, number>;

/** The entries of a patient's tab bar. The drawer has all entries. */
const TAB_BAR = ["home", "appointments", "messages", "records"];
/** The icons of the entries whose icon has another name than the entry. */
const ICONS: Record<string, string> = {
  adjudication: "bills", agreements: "signature", billing: "bills", console: "network", coordination: "results", fill: "medicines",
  prescribe: "medicines", research: "results", stewardship: "sharing", vaccinator: "vaccinations", "work-inbox": "inbox",
};

const entryOf = (page: Listed): string => page.group ?? page.name;
const labelOf = (page: Listed): string => t(has(`menu.${page.group}`) ? `menu.${page.group}` : `${page.name}.nav`);
const iconOf = (page: Listed): TemplateResult => icon(ICONS[entryOf(page)] ?? entryOf(page));
const pageLink = (page: Listed, current: Listed, countId?: string): TemplateResult =>
  html`<a href="#/${page.name}" aria-describedby=${countId ?? nothing} aria-current=${page === current ? "page" : "false"}>${t(`${page.name}.nav`)}</a>`;

/** Returns the visible pages of each menu entry, in the order of the menu. */
const entriesOf = (pages: Listed[]): Listed[][] => [...Map.groupBy(pages.filter((page) => !page.isHidden && page.section !== "public"), entryOf).values()];

/** Renders the tabs of the current page's group, if the group has several pages. */
export function subMenu(pages: Listed[], current: Listed): TemplateResult | typeof nothing {
  const siblings = entriesOf(pages).find(([first]) => entryOf(first) === current.group) ?? [];
  if (siblings.length < 2) return nothing;
  return html`<nav class="tabs" aria-label=${labelOf(current)}>${siblings.map((page) => pageLink(page, current))}</nav>`;
}

class Navigation extends Part {
  static override properties = {
    pages: { attribute: false }, current: { attribute: false }, counts: { attribute: false }, isStaff: { attribute: false }, isOpen: { state: true },
  };

  declare pages: Listed[];
  declare current: Listed;
  declare counts: Counts;
  declare isStaff: boolean;
  /** Whether the drawer is open. */
  declare isOpen: boolean;

  /** Opens the drawer. A chart has no side menu, so the top bar calls this. */
  open(): void {
    this.isOpen = true;
  }

  override willUpdate(changed: PropertyValues): void {
    if (changed.has("current")) this.isOpen = false;
  }

  override render(): TemplateResult {
    const entries = entriesOf(this.pages);
    const tabs = this.isStaff ? [] : entries.filter(([first]) => TAB_BAR.includes(entryOf(first)));
    // The count of the staff's inbox includes the other pages' counts.
    const drawerCount = this.isStaff ? Math.max(0, ...entries.flat().map((page) => this.#countOf(page)))
      : entries.filter((entry) => !tabs.includes(entry)).reduce((sum, [first]) => sum + this.#countOf(first), 0);
    return html`<nav id="navigation" class="side-menu" aria-label=${t("shell.menu")}><div>${this.#menu(entries, "side")}</div></nav>
      <nav class=${this.isStaff ? "menu-toggle" : "tab-bar"} aria-label=${t("shell.menu")}>
        ${tabs.map(([first]) => this.#entry(first, "tab"))}
        <div class="menu-entry">
          <button aria-haspopup="dialog" aria-describedby=${drawerCount ? "drawer-count" : nothing} @click=${() => (this.isOpen = true)}>
            ${icon("menu")}<span>${t("shell.menu")}</span></button>${this.#badge("drawer-count", drawerCount)}</div>
      </nav>
      ${this.isOpen ? html`<wa-drawer open light-dismiss placement=${this.isStaff ? "start" : "end"} label=${t("shell.menu")}
        @wa-after-hide=${() => this.#close(".menu-entry > button, .top .open-menu")}>
        <div class="side-menu" @click=${(event: Event) => (event.target as Element).closest("a") && this.#close("main h1")}>${this.#menu(entries, "drawer")}</div>
      </wa-drawer>` : nothing}`;
  }

  /** Staff see every page of a group in the menu, because their pages have no tabs. */
  #menu(entries: Listed[][], idPrefix: string): TemplateResult[] {
    return entries.map((pages) => {
      const [first] = pages;
      if (!this.isStaff || pages.length === 1) return this.#entry(first, idPrefix);
      const id = `${idPrefix}-${entryOf(first)}`;
      return html`<div class="menu-group" role="group" aria-labelledby=${id}><p id=${id}>${iconOf(first)}${labelOf(first)}</p>
        ${pages.map((page) => this.#groupEntry(page, idPrefix))}</div>`;
    });
  }

  #countOf(page: Listed): number {
    return this.counts[this.isStaff ? page.name : entryOf(page)] ?? 0;
  }

  #groupEntry(page: Listed, idPrefix: string): TemplateResult {
    const [id, count] = [`${idPrefix}-${page.name}-count`, this.#countOf(page)];
    return html`<div class="menu-entry">${pageLink(page, this.current, count ? id : undefined)}${this.#badge(id, count)}</div>`;
  }

  #entry(page: Listed, idPrefix: string): TemplateResult {
    const entry = entryOf(page);
    const [id, count] = [`${idPrefix}-${entry}-count`, this.#countOf(page)];
    const state = page === this.current ? "page" : entry === entryOf(this.current) ? "true" : "false";
    return html`<div class="menu-entry"><a href="#/${page.name}" aria-current=${state} aria-describedby=${count ? id : nothing}>
      ${iconOf(page)}<span>${labelOf(page)}</span></a>${this.#badge(id, count)}</div>`;
  }

  /** The count describes its link, so the link's name stays the same when the count changes. */
  #badge(id: string, count: number): TemplateResult | typeof nothing {
    return count ? html`<wa-badge id=${id} variant="danger" pill aria-hidden="true">${number(count)}<span class="hidden"> ${t("shell.waiting")}</span></wa-badge>` : nothing;
  }

  async #close(focusSelector: string): Promise<void> {
    this.isOpen = false;
    await this.updateComplete;
    [...document.querySelectorAll<HTMLElement>(focusSelector)].find((element) => element.checkVisibility())?.focus();
  }
}
customElements.define("cs-navigation", Navigation);
