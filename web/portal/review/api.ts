// The gateway's routes for the review queue (gateway/workflows/review/routes.py).

import type { Fhir } from "../../client/fhir.js";

export type State = "open" | "resolved" | "discarded";
export type Action = "assign" | "edit" | "confirm" | "reject" | "replay" | "discard" | "accept" | "decline";

export interface Summary {
  id: number;
  kind: string;
  state: State;
  harm: "high" | "medium" | "low";
  has_critical_result?: boolean;
  cause: string;
  held_ms: number;
  source: string;
  label: string;
  code: string;
  message: string;
  accounts: string[];
}

export interface Item extends Summary {
  details: { location: string; reason: string; value: string }[];
  identifiers: { system: string; value: string }[][];
  assigned: string | null;
  merge: { assertion: "one" | "two" | "moved"; surviving: string[]; other: string[] } | null;
  /** The record that a correction request concerns. */
  record: string | null;
  revision: number;
  original: string;
  original_bytes: number;
  /** False if `original` is shortened, or is not the exact text. */
  is_editable: boolean;
  decisions: { action: string; by: string; reason: string; at_ms: number; outcome: string }[];
  actions: Action[];
}

export interface Listing {
  open: number;
  /** An open item stands for the `count` items that have its cause, and `repeats` has the ids of the next few. */
  items: (Summary & { count?: number; repeats?: number[] })[];
  /** The `after` value of the next page. */
  next: number | null;
}

export interface Decision {
  action: Action;
  reason: string;
  account?: string;
  original?: string;
}

const root = (fhir: Fhir): string => fhir.base.replace(/fhir$/, "staff/review");

export const listItems = (fhir: Fhir, state: State, after: string): Promise<Listing> =>
  fhir.get(root(fhir), { state, after, order: state === "open" ? "harm" : "age" });
export const readItem = (fhir: Fhir, id: number): Promise<Item> => fhir.get(`${root(fhir)}/${id}`);
export const decide = (fhir: Fhir, id: number, decision: Decision): Promise<Item> => fhir.post(`${root(fhir)}/${id}`, decision);

/** A gateway that does not answer must not keep anybody from the other pages. */
export const isReviewer = (fhir: Fhir): Promise<boolean> =>
  fhir.get(`${root(fhir)}/access`).then((access: { is_reviewer: boolean }) => access.is_reviewer, () => false);
