// Holds the loaded part of the ranked inbox. Each load is a read in the patients' access logs, so it loads again only when
// the counts show a change that the user's own acknowledgements do not explain.

import type { ReactiveController, ReactiveControllerHost } from "lit";
import type { Query } from "../parts/api.ts";
import type { Shift } from "../shift/shift.js";
import { acknowledge, type Item, type ItemPage, listItems, PAGE_ITEMS, RANKS, rankedItems } from "./api.ts";
import { type CountWatcher, countWatcherOf, type InboxCounts } from "./counts.ts";

/** An item's id can change when another result of its blood draw arrives. */
export const isSameItem = (first: Item, second: Item): boolean =>
  first.id === second.id || first.members.some(({ id }) => second.members.some((member) => member.id === id));

export class RankedList implements ReactiveController {
  /** The loaded items with the latest page's counts. It is null until the first page has arrived. */
  page: ItemPage | null = null;
  error: unknown = null;
  /** When the loaded items were last known to be current. */
  checkedMs = Date.now();
  readonly #host: ReactiveControllerHost & { shift: Shift };
  #query: Query;
  #latestRequest = 0;
  #listedCounts: InboxCounts | null = null;
  #isLoading = false;
  #pendingCount = 0;
  /** The items that the user has acknowledged since the counts were last compared. */
  #closedItems: Item[] = [];

  constructor(host: ReactiveControllerHost & { shift: Shift }, query: Query = {}) {
    [this.#host, this.#query] = [host, query];
    host.addController(this);
  }

  get watcher(): CountWatcher {
    return countWatcherOf(this.#host.shift);
  }

  get items(): Item[] {
    return this.page?.items ?? [];
  }

  hostConnected(): void {
    this.watcher.addEventListener("poll", this.#compareCounts);
    void this.watcher.refresh();
  }

  hostDisconnected(): void {
    this.watcher.removeEventListener("poll", this.#compareCounts);
  }

  #compareCounts = (): void => {
    const [{ counts, error }, before, closed] = [this.watcher, this.#listedCounts, this.#closedItems];
    this.#host.requestUpdate();
    if (error || !counts || this.#pendingCount) return;
    const isExplained = before && !before.has_more && closed.length > 0 && counts.open === before.open - closed.flatMap(({ members }) => members).length
      && RANKS.every((rank) => counts.ranks[rank] === before.ranks[rank] - closed.filter((item) => item.rank === rank).length);
    [this.#listedCounts, this.#closedItems] = [counts, []];
    if (this.error || !(isExplained || counts.marker === before?.marker) || (!this.items.length && this.page?.next)) void this.load();
    else this.checkedMs = Date.now();
  };

  filter(query: Query): Promise<void> {
    [this.#query, this.page] = [query, null];
    return this.load();
  }

  /** Loads as many items as before, and with `wantsMore` one further page. The loaded items stay if that fails. */
  async load(wantsMore = false): Promise<void> {
    const [request, { shift }, query] = [++this.#latestRequest, this.#host, this.#query];
    const fetchPage = (cursor?: string) => (query.state === "done"
      ? listItems(shift, { state: "done", limit: PAGE_ITEMS, cursor }) : rankedItems(shift, { ...query, cursor }));
    this.#isLoading = true;
    try {
      const wantedCount = this.items.length + Number(wantsMore);
      let page = await fetchPage();
      while (page.next && page.items.length < wantedCount) {
        const [earlierItems, nextPage] = [page.items, await fetchPage(page.next)];
        page = { ...nextPage, items: [...earlierItems, ...nextPage.items.filter((item) => !earlierItems.some((earlier) => isSameItem(earlier, item)))] };
      }
      if (request === this.#latestRequest) [this.page, this.error, this.checkedMs] = [page, null, Date.now()];
    } catch (error) {
      if (request === this.#latestRequest) this.error = error;
    }
    if (request === this.#latestRequest) this.#isLoading = false;
    this.#host.requestUpdate();
  }

  /** Acknowledges an item as it was displayed, and removes it. If the gateway refuses, the item stays and is loaded again. */
  async acknowledge(item: Item): Promise<void> {
    this.#pendingCount++;
    try {
      await acknowledge(this.#host.shift, item);
      this.#closedItems.push(item);
      const { page } = this;
      const listed = this.items.find((other) => isSameItem(other, item));
      // A response that is on its way may still contain the item.
      if (!this.#isLoading && page?.totals && listed?.rank && listed.members.length === item.members.length) {
        this.page = { ...page, items: page.items.filter((other) => other !== listed), totals: { ...page.totals, [listed.rank]: page.totals[listed.rank] - 1 } };
      } else await this.load();
    } catch (error) {
      if (["gateway.stale", "gateway.denied", "gateway.not_found"].includes((error as { code?: string }).code ?? "")) await this.load();
      throw error;
    } finally {
      this.#pendingCount--;
      void this.watcher.refresh();
    }
  }
}
