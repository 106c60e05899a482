// The inbox at `#/work-inbox`: the ranked list, and the selected item next to it. `#/work-inbox/ITEM` starts with that item.

import { html, nothing, type TemplateResult } from "lit";
import { clockAt } from "../chart/workspace/marks.ts";
import { icon } from "../parts/icons.ts";
import { isCutOff } from "../parts/outage.ts";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import { isShortcut, shortcutsAreEnabled } from "../parts/shortcuts.ts";
import { errorMessage, InputError } from "../parts/submission.ts";
import type { Shift } from "../shift/shift.js";
import { type Item, type ItemPage, rankedItems, total } from "./api.ts";
import { itemDetail } from "./detail.ts";
import { patientText, rememberPatient, titleOf } from "./item.ts";
import { filterControls, type Filters, groupsOf, isFiltered, isUrgent, itemList, NO_FILTERS, queryOf } from "./list.ts";
import "./normal-results.ts";
import { isSameItem, RankedList } from "./ranked-list.ts";
import { SeenFindings } from "./seen-findings.ts";
import { t } from "./texts.ts";

/** A key press or click this soon after an item has appeared was probably meant for the previous one. */
const SETTLING_MS = 400;
const TYPING_PAUSE_MS = 300;
/** In a narrower window, the list and the item take turns. inbox.css has the same limit. */
const SIDE_BY_SIDE = "(min-width: 56.01rem)";

const contentOf = ({ members, parts }: Item): string => JSON.stringify([members, parts.map(({ record, value }) => [record, value])]);

class InboxPage extends Part {
  static override properties = Object.fromEntries(
    ["filters", "selected", "isReviewingNormal", "problem", "announcement", "isBusy", "patientItems", "itemsBelow"].map((name) => [name, { state: true }]),
  );

  declare shift: Shift;
  declare path: string[];
  declare filters: Filters;
  /** The item as the doctor selected it. The page shows its current version. */
  declare selected: Item | undefined;
  declare isReviewingNormal: boolean;
  declare problem: string;
  declare announcement: string;
  declare isBusy: boolean;
  /** The selected patient's open items, if a filter or the end of the page may have left some out of the list. */
  declare patientItems: Item[];
  /** The items whose rows are below the visible part of the list. */
  declare itemsBelow: Item[];
  readonly #list = new RankedList(this);
  readonly #findings = new SeenFindings(this);
  readonly #leftOpenIds = new Set<string>();
  #shownPage: ItemPage | null = null;
  #selectedMs = 0;
  #wantsFirstItem = true;
  #searchTimer = 0;

  constructor() {
    super();
    Object.assign(this, { filters: NO_FILTERS, problem: "", announcement: "", patientItems: [], itemsBelow: [] });
  }

  override connectedCallback(): void {
    super.connectedCallback();
    addEventListener("keydown", this.#onKey);
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    removeEventListener("keydown", this.#onKey);
    clearTimeout(this.#searchTimer);
  }

  get #knownItems(): Item[] {
    const { items } = this.#list;
    return [...items, ...this.patientItems.filter((item) => !items.some((listed) => isSameItem(listed, item)))];
  }

  get #current(): Item | undefined {
    const { selected } = this;
    return selected && this.#knownItems.find((item) => isSameItem(item, selected));
  }

  /** The most dangerous item that the doctor has not left open. */
  get #next(): Item | undefined {
    const current = this.#current;
    return this.#list.items.find((item) => item !== current && !this.#leftOpenIds.has(item.id));
  }

  override willUpdate(): void {
    const { page, items } = this.#list;
    if (page && page !== this.#shownPage) void this.#loadPatientItems();
    this.#shownPage = page;
    if (!page || !this.#wantsFirstItem) return;
    this.#wantsFirstItem = false;
    const requested = items.find(({ id, members }) => id === this.path[0] || members.some((member) => member.id === this.path[0]));
    void this.#select(requested ?? (matchMedia(SIDE_BY_SIDE).matches ? items[0] : undefined), false);
  }

  override updated(): void {
    this.#countItemsBelow();
  }

  #countItemsBelow = (): void => {
    const bottom = this.querySelector(".item-list")!.getBoundingClientRect().bottom;
    const rows = [...this.querySelectorAll<HTMLElement>(".item-list li")].filter((row) => row.getBoundingClientRect().bottom > bottom + 1);
    const firstIds = new Set(rows.map((row) => row.querySelector<HTMLElement>(".item-row")!.dataset.item));
    const items = groupsOf(this.#list.items).filter(([{ id }]) => firstIds.has(id)).flat();
    if (items.length !== this.itemsBelow.length || items.some((item, index) => item !== this.itemsBelow[index])) this.itemsBelow = items;
  };

  async #select(item: Item | undefined, movesFocus = true): Promise<void> {
    if (item) rememberPatient(this.shift, item);
    if (item?.patient.id !== this.selected?.patient.id) this.patientItems = [];
    [this.selected, this.isReviewingNormal, this.problem, this.#selectedMs] = [item, false, "", performance.now()];
    void this.#loadPatientItems();
    await this.updateComplete;
    this.querySelector('.item-row[aria-current="true"]')?.scrollIntoView({ block: "nearest" });
    for (const section of this.querySelectorAll(".item-columns, .item-content")) section.scrollTo(0, 0);
    if (!movesFocus) return;
    this.announcement = item ? `${item.rank ? `${t(`today.rank.${item.rank}`)}: ` : ""}${patientText(item)}, ${titleOf(item)}` : "";
    this.querySelector<HTMLElement>(item ? ".item-pane" : ".item-list")?.focus({ preventScroll: true });
    if (!matchMedia(SIDE_BY_SIDE).matches) scrollTo(0, 0);
  }

  async #loadPatientItems(): Promise<void> {
    const patient = this.selected?.patient.id;
    if (!patient || !(isFiltered(this.filters) || this.#list.page?.next)) {
      this.patientItems = [];
      return;
    }
    // If this fails, the list still has the items that match its filters.
    const page = await rankedItems(this.shift, { patient }).catch(() => null);
    if (page && patient === this.selected?.patient.id) this.patientItems = page.items;
  }

  #filter(changes: Partial<Filters>): void {
    this.filters = { ...("scope" in changes && changes.scope === "done" ? NO_FILTERS : this.filters), ...changes };
    clearTimeout(this.#searchTimer);
    this.#searchTimer = window.setTimeout(() => {
      [this.path, this.selected, this.patientItems, this.#wantsFirstItem] = [[], undefined, [], true];
      void this.#list.filter(queryOf(this.filters));
    }, "search" in changes ? TYPING_PAUSE_MS : 0);
  }

  #onKey = (event: KeyboardEvent): void => {
    const step = isShortcut(event, "j") ? 1 : isShortcut(event, "k") ? -1 : 0;
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey) && !document.querySelector("dialog[open]")) {
      if (!event.repeat) void this.#acknowledge();
    } else if (event.key === "Escape" && (event.target as Element).closest?.(".item-note")) this.querySelector<HTMLElement>(".item-pane")?.focus();
    else if (step && !this.isBusy) {
      const items = groupsOf(this.#list.items).flat();
      const item = items[this.#current ? items.indexOf(this.#current) + step : 0];
      if (item) void this.#select(item);
    } else if (isShortcut(event, "n")) this.querySelector<HTMLElement>(".write-note")?.click();
    else return;
    event.preventDefault();
  };

  /** Throws unless the doctor can have read this version of the item, and has no unfinished form. */
  #checkRead(item: Item): void {
    if (contentOf(item) !== contentOf(this.selected!)) {
      [this.selected, this.#selectedMs] = [item, performance.now()];
      throw new InputError(t("today.stale"));
    }
    if (performance.now() - this.#selectedMs < SETTLING_MS) throw new InputError(t("today.moved"));
    if (this.querySelector(".side-panel")) throw new InputError(t("today.openForm"));
    if (this.#findings.revealNext()) throw new InputError(t("today.unseen"));
  }

  async #acknowledge(): Promise<void> {
    const item = this.#current;
    if (!item?.members.length || this.isBusy || this.isReviewingNormal) return;
    [this.isBusy, this.problem] = [true, ""];
    try {
      this.#checkRead(item);
      const note = this.querySelector<HTMLElement & { save(): Promise<boolean> }>("cs-note");
      const hasEarlyText = Boolean(this.querySelector<HTMLTextAreaElement>(".early-note")?.value.trim());
      if (hasEarlyText || (note && !(await note.save()))) throw new InputError(t("today.noteFailed"));
      await this.#list.acknowledge(item);
      this.patientItems = this.patientItems.filter((other) => !isSameItem(other, item));
      const layout = this.querySelector("cs-item-layout");
      if (layout) Object.assign(layout, { isWriting: false });
      if (this.selected && isSameItem(this.selected, item)) await this.#select(this.#next);
      this.announcement = `${t("today.acknowledged")} ${this.announcement}`;
    } catch (error) {
      const isStale = (error as { code?: string }).code === "gateway.stale";
      if (isStale) await this.#loadPatientItems();
      if (isStale) [this.selected, this.#selectedMs] = [this.#current ?? this.selected, performance.now()];
      this.problem = isStale ? t("today.stale") : error instanceof InputError ? error.message : `${t("today.failed")} ${await errorMessage(error)}`;
    }
    this.isBusy = false;
  }

  #leaveOpen(item: Item): void {
    this.#leftOpenIds.add(item.id);
    void this.#select(this.#next);
  }

  async #reviewNormal(): Promise<void> {
    [this.selected, this.isReviewingNormal] = [undefined, true];
    await this.updateComplete;
    this.querySelector<HTMLElement>(".item-pane")?.focus();
  }

  #header(): TemplateResult {
    const { watcher: { counts, openCount, error }, checkedMs, error: listError } = this.#list;
    const [normalCount, endingCount] = [counts?.ranks.normal ?? 0, counts?.kinds["sharing-ending"] ?? 0];
    const time = clockAt(checkedMs);
    return html`<div class="inbox-header">${error || listError ? html`<p class="outdated" role="alert">${icon("caution")}${t("today.outdated", { time })}</p>`
        : html`<p class="soft">${counts ? t(counts.has_more ? "today.openMany" : "today.open", { count: openCount, time }) : nothing}</p>`}
      ${normalCount || this.#list.page?.totals?.normal ? html`<button class="link" @click=${() => this.#reviewNormal()}>
        ${t(counts?.has_more ? "today.reviewAllNormal" : "today.reviewNormal", { count: normalCount })}</button>` : nothing}
      ${endingCount ? html`<button class="link" @click=${() => this.#filter({ ...NO_FILTERS, kind: "consents" })}>${t("today.consentsEnd", { count: endingCount })}</button>` : nothing}
      <a href="#/teams">${t("teams.title")}</a></div>`;
  }

  #listColumn(): TemplateResult {
    const { page, items, error, checkedMs, watcher } = this.#list;
    const leftOut = page?.left_out ?? { critical: 0, abnormal: 0, todo: 0, normal: 0 };
    const [belowCount, urgentCount] = [this.itemsBelow.length + total(leftOut), this.itemsBelow.filter(isUrgent).length + leftOut.critical + leftOut.abnormal];
    const emptyKey = this.filters.scope === "done" ? "done" : isCutOff() ? "outage" : isFiltered(this.filters) ? "filtered" : "all";
    return html`<div class="list-column">${filterControls(this.filters, page?.totals, (changes) => this.#filter(changes))}
      <section class="item-list" tabindex="-1" aria-label=${t("today.items")} @scroll=${this.#countItemsBelow}>
        ${page ? nothing : error || watcher.error ? html`<cs-refusal .error=${error ?? watcher.error} .retry=${() => this.#list.load()}></cs-refusal>` : html`<p class="busy">${t("shell.loading")}</p>`}
        ${page && !items.length && !page.next ? html`<p class="empty-state">${t(`today.empty.${emptyKey}`, { time: clockAt(checkedMs) })}</p>` : nothing}
        ${itemList(items, page?.totals, this.#current, (item) => this.#select(item))}
        ${page?.next ? html`<p><button class="second" @click=${() => this.#list.load(true)}>${t("today.more")}</button></p>` : nothing}
        ${page?.is_truncated ? html`<p>${t("today.truncated")}</p>` : nothing}</section>
      <p class="list-end">${belowCount ? html`<span>${t("today.below", { count: belowCount })} <b>${urgentCount ? t("today.urgentBelow", { count: urgentCount }) : nothing}</b></span>` : nothing}
        ${shortcutsAreEnabled() ? html`<span class="keys"><kbd>J</kbd> <kbd>K</kbd> ${t("today.keys.move")} <kbd>N</kbd> ${t("today.keys.note")}</span>` : nothing}</p></div>`;
  }

  #footer(item: Item): TemplateResult {
    const next = this.#next;
    const problem = this.problem || (contentOf(item) === contentOf(this.selected!) ? "" : t("today.stale"));
    return html`<div class="item-footer">${problem ? html`<p class="field-error" role="alert">${problem}</p>` : nothing}
      ${item.members.length ? html`<button aria-keyshortcuts="Control+Enter" aria-disabled=${Boolean(this.isBusy)} @click=${() => this.#acknowledge()}>
        ${icon("check")}${t("today.acknowledgeNext")}<kbd aria-hidden="true">${t("today.keys.acknowledge")}</kbd></button>` : nothing}
      <button class="second" @click=${() => this.#leaveOpen(item)}>${t("today.leaveOpen")}</button>
      <span class="meta">${next?.rank ? html`${t(`today.next.${next.rank}`)} <b>${t(next.patient.id && next.patient.id === item.patient.id ? "today.samePatient" : "today.otherPatient")}</b>` : nothing}</span></div>`;
  }

  #pane(): unknown {
    const item = this.#current;
    if (this.isReviewingNormal) return html`<cs-normal-results .shift=${this.shift} .list=${this.#list}></cs-normal-results>`;
    if (!item) return html`<p class="empty-state">${this.selected ? t("today.gone") : this.#list.items.length ? t("today.selectItem") : t("today.howToFollow")}</p>`;
    const others = this.#knownItems.filter((other) => other !== item && other.rank && other.patient.id === item.patient.id);
    return html`${itemDetail(this.shift, { item, others, select: (other) => this.#select(other) })}${item.acknowledged_ms ? nothing : this.#footer(item)}`;
  }

  override render(): TemplateResult {
    return html`${this.#header()}<div class="inbox-columns ${this.selected || this.isReviewingNormal ? "has-item" : ""}">${this.#listColumn()}
      <section class="item-pane" tabindex="-1" aria-label=${t("today.selectedItem")} @input=${() => (this.problem = "")}>
        <button class="link back" @click=${() => this.#select(undefined)}>${t("today.back")}</button>${this.#pane()}</section></div>
      <p class="hidden" role="status">${this.announcement}</p>`;
  }
}
customElements.define("cs-work-inbox", InboxPage);
