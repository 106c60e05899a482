// The staff's part of the top bar: the patient search and the user's name. In a chart, it also has the main menu and the inbox.

import { html, nothing, type TemplateResult } from "lit";
import type { Listed } from "../areas.js";
import { loadNames, sourceName } from "../chart/source-names.ts";
import { countWatcherOf } from "../inbox/counts.ts";
import { icon } from "../parts/icons.ts";
import { number, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { type FoundPatient, patientPicker } from "../parts/patient-picker.ts";
import { enableShortcuts, isShortcut, shortcutsAreEnabled } from "../parts/shortcuts.ts";
import type { Shift } from "./shift.js";

const INBOX_ADDRESS = "#/work-inbox";

class TopBar extends Part {
  static override properties = { shift: { attribute: false }, pages: { attribute: false }, isInChart: { attribute: false }, isSearching: { state: true }, institution: { state: true } };
  declare shift: Shift;
  declare pages: Listed[];
  declare isInChart: boolean;
  declare isSearching: boolean;
  declare institution: string | undefined;
  #listeners = new AbortController();

  get #canSearch(): boolean {
    return this.pages.some(({ name, isHidden }) => name === "patients" && !isHidden);
  }

  override connectedCallback(): void {
    super.connectedCallback();
    this.#listeners = new AbortController();
    const { signal } = this.#listeners;
    const { session, institution } = this.shift;
    countWatcherOf(this.shift).addEventListener("change", () => this.requestUpdate(), { signal });
    addEventListener("keydown", (event) => {
      if (!this.#canSearch || !isShortcut(event, "/")) return;
      event.preventDefault();
      void this.#openSearch();
    }, { signal });
    void loadNames(session, [institution]).then(() => (this.institution = sourceName(session, institution)));
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    this.#listeners.abort();
  }

  async #openSearch(): Promise<void> {
    this.isSearching = true;
    await this.updateComplete;
    await this.querySelector<Part>("cs-patient-picker")?.updateComplete;
    this.querySelector("dialog")?.showModal();
  }

  override render(): TemplateResult {
    const { counts, openCount: open } = countWatcherOf(this.shift);
    const [critical, hasMore] = [counts?.ranks.critical, counts?.has_more];
    const openMenu = () => document.querySelector<HTMLElement & { open(): void }>("cs-navigation")?.open();
    return html`${this.#canSearch ? html`<button class="find-patient" aria-haspopup="dialog" aria-keyshortcuts="/" @click=${() => this.#openSearch()}>
        ${icon("search")}<span class="wide-only">${t("topBar.find")}</span>${shortcutsAreEnabled() ? html`<kbd aria-hidden="true">/</kbd>` : nothing}</button>` : nothing}
      ${this.isInChart ? html`<button class="open-menu" aria-haspopup="dialog" @click=${openMenu}>${icon("menu")}${t("shell.menu")}</button>` : nothing}
      ${this.isInChart && this.#canSearch ? html`<a href=${INBOX_ADDRESS}>${icon("inbox")}
        <span class="wide-only">${t("topBar.inbox")} ${open ? `${number(open)}${hasMore ? "+" : ""}` : nothing}</span>
        ${critical ? html`<span class="critical-count">${t("topBar.critical", { count: critical })}</span>` : nothing}</a>` : nothing}
      <span class="user">${this.shift.name}<span class="wide-only">${this.institution ? ` · ${this.institution}` : ""}</span></span>
      ${this.isSearching ? this.#dialog() : nothing}`;
  }

  #dialog(): TemplateResult {
    const close = () => this.querySelector("dialog")?.close();
    const pick = (patient: FoundPatient | null) => {
      if (!patient) return;
      close();
      location.hash = `#/chart/${patient.id}`;
    };
    return html`<dialog aria-label=${t("topBar.find")} @close=${() => (this.isSearching = false)}>
      ${patientPicker({ shift: this.shift, isNetworkWide: true, pick })}
      <label class="check"><input type="checkbox" .checked=${shortcutsAreEnabled()} @change=${() => enableShortcuts(!shortcutsAreEnabled())}>${t("topBar.shortcuts")}</label>
      <button class="second" @click=${close}>${t("chart.closePanel")}</button></dialog>`;
  }
}
customElements.define("cs-top-bar", TopBar);
