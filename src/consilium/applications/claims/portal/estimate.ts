// Estimates a patient's share from a plan file. It must give the same result as `estimate_under` in hooks.py.

import type { Estimate } from "consilium-web/portal/parts/hooks.ts";

type Amount = string | number;

interface Entry {
  pays_percent: number;
  codes?: string[];
  price_per_unit?: Amount | null;
  copay_per_unit?: Amount;
  copay_per_line?: Amount;
  authorisation?: boolean;
  before_deductible?: boolean;
}

export interface PlanFile {
  form: number;
  name: string;
  version: number;
  from: string;
  currency: string;
  deductible?: Amount;
  patient_pays_at_most?: Amount | null;
  services: Entry[];
}

const EXACT_RANK = Number.MAX_SAFE_INTEGER;

function split(name: string): [system: string, code: string] {
  const at = name.lastIndexOf("|");
  return [name.slice(0, at).toLowerCase().replace(/^https?:\/\/(www\.)?|[/#]+$/g, ""), name.slice(at + 1).trim()];
}

/** Ranks an exact code above all prefixes, and a longer prefix above a shorter one. Returns 0 if there is no match. */
const rankOf = (pattern: string, code: string): number =>
  pattern.endsWith("*") ? Number(code.startsWith(pattern.slice(0, -1))) * pattern.length : Number(pattern === code) * EXACT_RANK;

/** Returns the most specific entry. The result is "unclear" if that may be one which spells the code's system differently. */
function entryFor({ services }: PlanFile, name: string): Entry | "unclear" | undefined {
  const [system, code] = split(name);
  const [best] = services.flatMap((entry) => (entry.codes ?? []).map(split).map(([other, pattern]) =>
    ({ entry, rank: rankOf(pattern, code), isSameSystem: other === system })))
    .filter(({ rank, isSameSystem }) => rank > (isSameSystem ? 0 : 1))
    .toSorted((a, b) => b.rank - a.rank || Number(b.isSameSystem) - Number(a.isSameSystem));
  if (!best) return services.find((entry) => !entry.codes?.length);
  return best.isSameSystem ? best.entry : "unclear";
}

export function estimateUnder(plan: PlanFile, code: string, price: number, currency: string): Estimate | null {
  const entry = entryFor(plan, code);
  if (plan.currency !== currency || entry === "unclear") return null;
  if (!entry?.pays_percent) return { low: price, high: price, isCovered: false, needsAuthorisation: false };
  const scale = 10 ** (new Intl.NumberFormat("en", { style: "currency", currency }).resolvedOptions().maximumFractionDigits ?? 2);
  const units = (amount: Amount | null | undefined, fallback = 0): number => Math.round(Number(amount ?? fallback) * scale);
  const allowed = Math.min(units(price), units(entry.price_per_unit, Infinity));
  const share = (deductibleLeft: number): number => {
    const deductible = entry.before_deductible ? 0 : Math.min(allowed, deductibleLeft);
    const copay = Math.min(allowed - deductible, units(entry.copay_per_line) + units(entry.copay_per_unit));
    const coinsurance = Math.floor(((allowed - deductible - copay) * (100 - entry.pays_percent)) / 100);
    return Math.min(deductible + copay + coinsurance, units(plan.patient_pays_at_most, Infinity)) / scale;
  };
  const [low, high] = [share(0), share(units(plan.deductible))];
  return low >= 0 && high >= low ? { low, high, isCovered: true, needsAuthorisation: entry.authorisation === true } : null;
}
