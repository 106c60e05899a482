// The reader's open inbox items about one patient. The chart keeps their records marked as new, and lets the reader acknowledge results.

import { type Item, listItems, staffApi } from "../../inbox/api.ts";
import { countWatcherOf } from "../../inbox/counts.ts";
import { InputError } from "../../parts/submission.ts";
import { t } from "../../parts/language.js";
import type { ChartPage } from "../extensions.ts";

const ITEMS_MAX = 100;

export class OpenItems {
  items: Item[] = [];
  recordIds: ReadonlySet<string> = new Set();
  readonly #page: ChartPage;
  #checkedRecords: unknown;

  constructor(page: ChartPage) {
    this.#page = page;
  }

  /** A list of items is a read in the patient's access log, so this loads it only after the chart's records have changed. */
  async update(): Promise<void> {
    const { shift, source } = this.#page;
    if (source.loading || source.records === this.#checkedRecords) return;
    this.#checkedRecords = source.records;
    const watcher = countWatcherOf(shift);
    if (watcher.error) return;
    await watcher.refresh();
    // If this fails, the inbox still has the items, and the top bar counts them.
    if (watcher.counts?.open || this.items.length) await this.#load().catch(() => {});
  }

  async #load(): Promise<void> {
    const { shift, patient } = this.#page;
    const { items } = await listItems(shift, { patient, limit: ITEMS_MAX });
    this.#show(items);
  }

  #show(items: Item[]): void {
    if (!items.length && !this.items.length) return;
    [this.items, this.recordIds] = [items, new Set(items.flatMap(({ parts }) => parts.map(({ record }) => record)))];
    this.#page.requestUpdate();
  }

  /** Acknowledges the displayed version of an item. If the item has changed, it stays open and shows its new values. */
  async acknowledge(item: Item, key: string): Promise<void> {
    const { shift } = this.#page;
    try {
      await staffApi(shift).post(`/staff/inbox/${item.id}/acknowledgement`, { version: item.version }, key);
    } catch (error) {
      if ((error as { code?: string }).code !== "gateway.stale") throw error;
      await this.#load();
      throw new InputError(t("flowsheet.outdated"));
    }
    this.#show(this.items.filter(({ id }) => id !== item.id));
    void countWatcherOf(shift).refresh();
  }
}
