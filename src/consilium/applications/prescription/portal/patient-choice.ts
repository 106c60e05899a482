// Finds the chart against which a prescription is checked, among the institution's patients.

import type { Api, Query } from "consilium-web/portal/parts/api.ts";
import { accountOf } from "./account-link.ts";

const CANDIDATES_MAX = 10;

export interface Candidate { id: string; name: string; born: string; number: string }

interface Patient {
  resourceType: string;
  id: string;
  name?: { text?: string; given?: string[]; family?: string }[];
  birthDate?: string;
  identifier?: { system?: string; value?: string }[];
}

/** Returns the patients who may be meant. `match` is the only one with these identifiers, or with exactly this name. */
export async function candidatesFor(api: Api, identifiers: string[], name: string): Promise<{ candidates: Candidate[]; match: Candidate | null }> {
  const account = accountOf(identifiers);
  if (account) return { candidates: [], match: { id: account, name: name || account, born: "", number: "" } };
  const numbers = identifiers.filter((one) => /^[a-z]+:[^|]*\|[^|]+$/.test(one));
  const identified = numbers.length ? await patients(api, { identifier: numbers.map(escaped).join(",") }) : [];
  if (identified.length) return { candidates: identified, match: identified.length === 1 ? identified[0] ?? null : null };
  const candidates = await search(api, name);
  const exact = candidates.filter((one) => spelled(one.name) === spelled(name));
  // A namesake must not stand in for a patient whose number is unknown, or be chosen from a truncated list.
  const isUnique = exact.length === 1 && !numbers.length && candidates.length < CANDIDATES_MAX;
  return { candidates, match: isUnique ? exact[0] ?? null : null };
}

/** Searches by record number if the text has a digit, and otherwise by name. */
export async function search(api: Api, text: string): Promise<Candidate[]> {
  if (/\d/.test(text)) return patients(api, { identifier: escaped(text.trim()) });
  const words = text.split(/[\s,]+/).filter(Boolean);
  return words.length ? patients(api, { name: words.map(escaped) }) : [];
}

async function patients(api: Api, query: Query): Promise<Candidate[]> {
  const bundle = await api.get<{ entry?: { resource: Patient }[] }>("/fhir/Patient", { ...query, _count: CANDIDATES_MAX });
  return (bundle.entry ?? []).map((entry) => entry.resource).filter((one) => one.resourceType === "Patient").map((one) => {
    const { text, given = [], family = "" } = one.name?.[0] ?? {};
    const number = one.identifier?.find(({ system }) => !system?.startsWith("urn:consilium:"))?.value ?? "";
    return { id: one.id, name: [...given, family].join(" ").trim() || text || one.id, born: one.birthDate ?? "", number };
  });
}

const escaped = (text: string): string => text.replace(/[\\,$]/g, "\\$&");
const spelled = (name: string): string => name.toLowerCase().normalize().split(/[\s,]+/).filter(Boolean).sort().join(" ");
