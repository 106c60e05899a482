// The gateway's routes for merging patients (gateway/workflows/review/merge_routes.py).

import type { Fhir } from "../../client/fhir.js";

export interface Patient {
  id: string;
  name: string;
  other_names: string[];
  born: string;
  sex: string;
  numbers: string[];
  phones: string[];
  addresses: string[];
  deceased: boolean;
}

export interface Comparison {
  patients: [Patient, Patient];
  is_merged: boolean;
  grade: "probable" | "possible" | "none";
  differing: string[];
  caution: "" | "twins" | "junior";
}

export interface Decision {
  by: string;
  at_ms: number;
  reason: string;
}

export interface Merge {
  id: number;
  survivor: string;
  /** Null if a sender merged record numbers of which only one had an account. */
  retired: string | null;
  numbers: string[];
  made: Decision;
  undone: Decision | null;
}

export interface Listing {
  merges: Merge[];
  patients: Record<string, Patient>;
  /** The `before` value of the next page. */
  next: number | null;
}

const root = (fhir: Fhir): string => fhir.base.replace(/fhir$/, "staff/merges");

export const listMerges = (fhir: Fhir, before?: string): Promise<Listing> => fhir.get(root(fhir), before ? { before } : {});
export const compare = (fhir: Fhir, first: string, second: string): Promise<Comparison> => fhir.get(`${root(fhir)}/${first}/${second}`);
export const merge = (fhir: Fhir, survivor: string, retired: string, reason: string): Promise<Merge> => fhir.post(root(fhir), { survivor, retired, reason });
export const undo = (fhir: Fhir, id: number, reason: string): Promise<Merge> => fhir.post(`${root(fhir)}/${id}/undo`, { reason });
