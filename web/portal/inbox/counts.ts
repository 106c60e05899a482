// Polls the numbers of a staff member's open items. Unlike a list of the items, they add nothing to patients' access logs.

import { pause } from "../../client/rpc.js";
import type { Counts } from "../menu.ts";
import { ApiError } from "../parts/api.ts";
import type { Shift } from "../shift/shift.js";
import { type RankCounts, staffApi, total } from "./api.ts";

const POLL_INTERVAL_MS = 5_000;

export interface InboxCounts {
  open: number;
  critical: number;
  kinds: Record<string, number | undefined>;
  /** Unlike the other numbers, these count one blood draw as one item. */
  ranks: RankCounts;
  has_more: boolean;
  /** Changes when any item does, even if the numbers stay the same. */
  marker: string;
}

/** Dispatches `change` when the counts change, and when the gateway stops or resumes answering. `poll` follows every request. */
export class CountWatcher extends EventTarget {
  counts: InboxCounts | null = null;
  /** The error of the latest request, or null. */
  error: unknown = null;
  readonly #shift: Shift;
  #lastRefresh: Promise<void> = Promise.resolve();

  constructor(shift: Shift) {
    super();
    this.#shift = shift;
  }

  get openCount(): number {
    return this.counts ? total(this.counts.ranks) : 0;
  }

  /** The counts by the name of the page that has the work. */
  get byPage(): Counts {
    const { kinds = {} } = this.counts ?? {};
    return { "work-inbox": this.openCount, inbox: kinds.message ?? 0, alerts: kinds.task ?? 0 };
  }

  /** Polls while the tab is visible, until the login ends or the gateway refuses it. */
  async watch(isLoggedIn: () => boolean): Promise<void> {
    while (isLoggedIn() && !(this.error instanceof ApiError && [401, 403, 404].includes(this.error.status))) {
      if (!document.hidden) await this.refresh();
      await pause(POLL_INTERVAL_MS);
    }
  }

  /** Requests run one after the other, so that an old response cannot replace a newer one. It never rejects. */
  refresh(): Promise<void> {
    this.#lastRefresh = this.#lastRefresh.then(async () => {
      const state = (): string => JSON.stringify([this.counts, Boolean(this.error)]);
      const stateBefore = state();
      try {
        [this.counts, this.error] = [await staffApi(this.#shift).get<InboxCounts>("/staff/inbox/counts"), null];
      } catch (error) {
        this.error = error;
      }
      if (state() !== stateBefore) this.dispatchEvent(new Event("change"));
      this.dispatchEvent(new Event("poll"));
    });
    return this.#lastRefresh;
  }
}

const watchersByLogin = new WeakMap<Shift, CountWatcher>();

export function countWatcherOf(shift: Shift): CountWatcher {
  const watcher = watchersByLogin.get(shift) ?? new CountWatcher(shift);
  watchersByLogin.set(shift, watcher);
  return watcher;
}
