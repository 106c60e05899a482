// `<cs-overview>` stays above a patient's pages for as long as one person is selected. It shows all tasks and the next appointment
// on *Home*, shows a group's tasks and cards on the group's first page, and reports the menu's counts in the event "counts".

import { html, nothing, type PropertyDeclarations, type PropertyValues } from "lit";
import type { Session } from "../../client/session.js";
import type { Listed } from "../areas.js";
import { loadRelations } from "../family/relations.ts";
import { canOpen } from "../family/restrictions.ts";
import type { Home } from "../home.js";
import { type Card, type Hooks, hookLoaders, type Task, type TaskList } from "../parts/hooks.ts";
import { icon } from "../parts/icons.ts";
import { listed, locale, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { SourceController } from "../records/controller.ts";
import { afterUrgentContent } from "../records/load-order.ts";
import { isAccountLink } from "../records/account-links.ts";
import { walletSource } from "../records/wallet-source.ts";
import { cardList } from "./cards.ts";
import { groupOf } from "./navigation.ts";
import { readsChart } from "./notice-feed.ts";
import * as noticeTasks from "./notice-tasks.ts";

/** An application, or the portal itself, with what it last contributed. */
interface Contributor {
  hook?: "appointment" | "overview";
  pages: Listed[];
  load(): Promise<Hooks["overview"]>;
  running?: AbortController;
  isLoading?: boolean;
  list?: TaskList;
  cards?: Card[];
}

class Overview extends Part {
  static override properties: PropertyDeclarations = { page: { attribute: false }, path: { attribute: false } };

  declare session: Session;
  declare home: Home;
  declare patient: string;
  declare pages: Listed[];
  declare page: Listed;
  declare path: string[];
  /** If true, tasks load only on *Home*. */
  declare savesData: boolean;

  // New records are named as soon as they are decrypted.
  readonly controller = new SourceController(this, () => (this.#isHome && readsChart(this) ? walletSource(this) : null));
  #contributors: Contributor[] = [];

  get #isHome(): boolean {
    return this.page.name === "home";
  }

  get #isFirstOfGroup(): boolean {
    return !this.path.length && this.page === this.pages.find((page) => groupOf(page) === groupOf(this.page));
  }

  /** Urgent tasks come first, and the others follow the menu's order. */
  get #tasks(): Task[] {
    const rank = (task: Task) => (task.tone === "bad" ? -1 : this.pages.findIndex(({ name }) => name === task.page));
    return this.#contributors.flatMap(({ list }) => list?.tasks ?? []).filter(({ page }) => this.#canOpen(page)).toSorted((a, b) => rank(a) - rank(b));
  }

  override connectedCallback(): void {
    super.connectedCallback();
    const contributorsOf = (hook: "appointment" | "overview") => hookLoaders(hook).map(({ name, load }) =>
      ({ hook, pages: this.pages.filter(({ application }) => application === name), load }));
    this.#contributors = [
      { pages: this.pages.filter(({ name }) => name === "notices"), load: async () => noticeTasks }, ...contributorsOf("appointment"), ...contributorsOf("overview"),
    ];
    addEventListener("tasks-changed", this.#refreshCurrent);
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    removeEventListener("tasks-changed", this.#refreshCurrent);
    for (const { running } of this.#contributors) running?.abort();
  }

  #refreshCurrent = (): void => {
    for (const contributor of this.#contributors) if (contributor.running && contributor.pages.includes(this.page)) void this.#loadTasks(contributor);
  };

  override willUpdate(changed: PropertyValues): void {
    for (const contributor of this.#contributors) {
      const { list, pages, running } = contributor;
      const completed = list?.tasks.filter((task) => task.page === this.page.name && task.complete) ?? [];
      for (const task of completed) task.complete?.();
      if (list && completed.length) contributor.list = { ...list, tasks: list.tasks.filter((task) => !completed.includes(task)) };
      if (!changed.has("page") && !changed.has("path")) continue;
      // The reader may have completed a task on the page that they have just left.
      const hasLeft = pages.includes(changed.get("page") ?? this.page);
      if (this.#isHome || (running ? hasLeft : !this.savesData)) void this.#loadTasks(contributor);
      if (this.#isFirstOfGroup && pages.some((page) => groupOf(page) === groupOf(this.page))) void this.#loadCards(contributor);
    }
  }

  #canOpen(name: string): boolean {
    return canOpen(this, this.pages.find((page) => page.name === name));
  }

  /** Returns a contributor's hook, or an empty one if the reader may open none of its pages for this person. */
  async #hookOf({ pages, load }: Contributor): Promise<Hooks["overview"]> {
    if (this.patient !== this.session.identity) await loadRelations(this.session);
    return pages.some(({ name }) => this.#canOpen(name)) ? load() : {};
  }

  async #loadTasks(contributor: Contributor): Promise<void> {
    contributor.running?.abort();
    const { signal } = (contributor.running = new AbortController());
    const update = (list: TaskList): void => {
      if (signal.aborted) return;
      Object.assign(contributor, { list, isLoading: false });
      this.requestUpdate();
    };
    contributor.isLoading = true;
    const { session, home, patient } = this;
    try {
      if (contributor.hook === "overview") await afterUrgentContent();
      signal.throwIfAborted();
      update((await (await this.#hookOf(contributor)).loadTasks?.({ session, home, patient, signal, update })) ?? { tasks: [] });
    } catch {
      update({ tasks: [], ...contributor.list, isIncomplete: true }); // The contributor's own page explains the error.
    }
  }

  async #loadCards(contributor: Contributor): Promise<void> {
    // A card is only a shortcut to a page under *More*, so a failure hides nothing.
    contributor.cards = await this.#hookOf(contributor).then((hook) => hook.loadCards?.(this)).catch(() => []);
    this.requestUpdate();
  }

  #groupOf(card: Card): string {
    return this.pages.filter(({ name }) => name === card.page).map(groupOf)[0];
  }

  override updated(): void {
    const counts: Record<string, number> = {};
    for (const task of this.#tasks) if (task.count) counts[this.#groupOf(task)] = (counts[this.#groupOf(task)] ?? 0) + task.count;
    this.dispatchEvent(new CustomEvent("counts", { detail: counts, bubbles: true }));
  }

  override render(): unknown {
    if (this.#isHome) return html`${this.#attention()}${this.#appointment()}${this.#shortcuts()}`;
    if (!this.#isFirstOfGroup) return nothing;
    const cards = [...this.#tasks, ...this.#contributors.flatMap((contributor) => contributor.cards ?? [])];
    return cardList(cards.filter((card) => this.#groupOf(card) === groupOf(this.page) && card.page !== this.page.name && this.#canOpen(card.page)));
  }

  #attention(): unknown {
    if (!this.#canOpen("notices")) return nothing;
    const tasks = this.#tasks;
    const isLoading = this.#contributors.some((contributor) => contributor.isLoading);
    const incomplete = this.#contributors.filter(({ list }) => list?.isIncomplete);
    const groups = new Set(incomplete.map(({ pages }) => t(`menu.${groupOf(pages[0])}`)));
    return html`<section class="attention" data-section="attention" aria-busy=${isLoading}>
      <header><h2>${t("home.attention")}</h2><a href="#/notices">${t("notices.nav")}</a></header>
      ${cardList(tasks, (task) => icon(task.tone === "bad" ? "warning" : task.icon ?? this.#groupOf(task)))}
      ${isLoading ? html`<p class="busy ${tasks.length ? "hidden" : ""}" role="status">${t("shell.loading")}</p>`
        : groups.size ? html`<p class="soft">${t("home.incomplete", { groups: listed([...groups]) })} <button class="link" @click=${() => this.#retry()}>${t("home.retry")}</button></p>`
        : tasks.length ? nothing : html`<p class="soft">${t("home.nothing")}</p>`}</section>`;
  }

  #retry(): void {
    if (readsChart(this) && walletSource(this).failure) void walletSource(this).refresh();
    for (const contributor of this.#contributors) if (contributor.list?.isIncomplete) void this.#loadTasks(contributor);
    this.requestUpdate();
  }

  #appointment(): unknown {
    if (!this.#canOpen("visits")) return nothing;
    const { list, isLoading } = this.#contributors.find(({ hook }) => hook === "appointment") ?? {};
    const next = list?.appointment === "loading" ? null : list?.appointment;
    const datePart = (options: Intl.DateTimeFormatOptions) => next?.day.toLocaleDateString(locale(), { ...options, timeZone: next.timeZone });
    const date = () => html`<span class="date-tile">${datePart({ month: "short" })} <b>${datePart({ day: "numeric" })}</b></span>`;
    const note = list?.isIncomplete && !isLoading ? "home.appointment.failed" : next ? "" : isLoading || list?.appointment ? "shell.loading" : "home.appointment.none";
    const source = readsChart(this) && note !== "shell.loading" ? walletSource(this) : null;
    const caveat = source?.records.some(isAccountLink) ? "home.appointment.linked" : ["partial", "withheld"].includes(source?.availability("encounters") ?? "") ? "home.appointment.withheld" : "";
    return html`<section data-section="appointment"><h2>${t("home.appointment")}</h2>${cardList(next ? [next] : [], date)}
      ${note ? html`<p class="soft ${note === "shell.loading" ? "busy" : ""}">${t(note)}</p>` : nothing}
      ${caveat ? html`<p class="soft">${t(caveat)}</p>` : nothing}</section>`;
  }

  #shortcuts(): unknown {
    const addresses = this.pages.filter(({ name }) => this.#canOpen(name)).flatMap(({ shortcuts }) => shortcuts ?? []);
    return html`<ul class="shortcuts">${addresses.map((address) => html`<li><a class="button second" href="#/${address}">${t(`shortcut.${address}`)}</a></li>`)}</ul>`;
  }
}
customElements.define("cs-overview", Overview);
