// The gateway's routes for the inbox, teams and following (gateway/workflows/inbox/).

import { Api, type Query } from "../parts/api.ts";
import type { Shift } from "../shift/shift.js";

/** A person, team or institution. The name may be empty. */
export interface Named {
  id: string;
  name: string;
}

/** One record of an item. */
export interface ItemPart {
  /** A record without a title has the name of its FHIR `type`. */
  title: string;
  type?: string;
  value: string;
  flag: string;
  /** It stays set after a correction, whereas `level` ranks the present value. */
  is_critical: boolean;
  level?: "critical" | "unclear" | "abnormal" | "unflagged" | "normal";
  is_late?: boolean;
  previous_value?: string;
  previous_flag?: string;
  /** The same test's value in the clinician's previous notice. */
  earlier?: { value: string; flag: string; time_ms: number } | null;
  change: "" | "corrected" | "withdrawn" | "outdated" | "discarded";
  record: string;
  time_ms: number;
  /** The end of a stay. */
  end_ms?: number;
  /** Whether the record is a report that only names the panel of the item's values. */
  needs_reading?: boolean;
  is_heading?: boolean;
}

export const RANKS = ["critical", "abnormal", "todo", "normal"] as const;
export type Rank = (typeof RANKS)[number];
export type RankCounts = Record<Rank, number>;

export const total = (counts: RankCounts): number => RANKS.reduce((sum, rank) => sum + counts[rank], 0);

export interface Item {
  id: string;
  kind: string;
  version: number;
  patient: Named;
  /** The account under which the institution knows the patient, if the records are in a linked or merged one. */
  chart?: string;
  parts: ItemPart[];
  is_critical: boolean;
  is_responsible: boolean;
  changed_ms: number;
  source: Named | null;
  clinician: Named | null;
  team: Named | null;
  acknowledged_by: Named | null;
  acknowledged_ms: number | null;
  /** The application that owns a task or message. Staff finish such an item on the page that `link` names. */
  application: string;
  link: string;
  death: string | null;
  /** The title of the order that the item answers, such as a panel's name. */
  order?: string;
  /** The review item that holds the results, if they are in no chart. */
  review_item?: number;
  birth_date: string;
  /** Only a ranked list sets the rank, the stored items that this item joins, and the names of its panels. */
  rank: Rank | null;
  members: { id: string; version: number }[];
  panels: string[];
}

export interface ItemPage {
  items: Item[];
  next: string | null;
  /** Only a ranked list has these counts. */
  totals?: RankCounts;
  left_out?: RankCounts;
  is_truncated?: boolean;
}

export interface Roster {
  teams: (Named & { members: Named[] })[];
  absences: (Named & { until_ms: number })[];
}

export interface Following {
  followers: { reason: string; since_ms: number; clinician: Named | null; team: string; is_registration: boolean }[];
  stopped_ms: number | null;
}

/** Returns a client for paths that begin with `/staff/`. */
export const staffApi = (shift: Shift): Api => new Api(shift, "");

export const PAGE_ITEMS = 100;

/** Lists items under the patient's usual chart, so that her results from several hospitals are one person's. */
export async function listItems(shift: Shift, query: Query): Promise<ItemPage> {
  const page = await staffApi(shift).get<ItemPage>("/staff/inbox", query);
  return { ...page, items: page.items.map((item) => (item.chart ? { ...item, patient: { ...item.patient, id: item.chart } } : item)) };
}

export const rankedItems = (shift: Shift, query: Query): Promise<ItemPage> =>
  listItems(shift, { order: "danger", limit: PAGE_ITEMS, ...query });

/** Acknowledges the displayed versions. The gateway refuses one that has changed, and closes an item only once. */
export async function acknowledge(shift: Shift, { members }: Item): Promise<void> {
  for (const { id, version } of members) await staffApi(shift).post(`/staff/inbox/${id}/acknowledgement`, { version }, crypto.randomUUID());
}
