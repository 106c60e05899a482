// The emergency cards on this device. They are not encrypted, because a helper must be able to read them without the wallet.

export interface Summary {
  /** The wallet that saved the card, and the patient whom it describes. */
  owner: string;
  patient: string;
  includesSensitive: boolean;
  /** Whether it lists prescriptions that only this device has. A card without this field follows `includesSensitive`. */
  includesPrescriptions?: boolean;
  /** When a representative's appointment ends. The card is deleted then. */
  untilMs: number | null;
  /** The card's texts are stored in this language, because the offline page loads none. */
  language: string;
  name: string;
  notes: string[];
  sections: { heading: string; lines: string[] }[];
}

const KEY = "consilium.emergency-cards";

function write(summaries: Summary[]): void {
  if (summaries.length) localStorage.setItem(KEY, JSON.stringify(summaries));
  else localStorage.removeItem(KEY);
}

/** Returns the saved cards, and deletes those that have expired. */
export function storedSummaries(): Summary[] {
  try {
    const all: Summary[] = JSON.parse(localStorage.getItem(KEY) ?? "[]");
    const current = all.filter(({ untilMs }) => untilMs === null || Date.now() < untilMs);
    if (current.length < all.length) write(current);
    return current;
  } catch {
    return []; // The browser allows no storage.
  }
}

function remove(isRemoved: (summary: Summary) => boolean): void {
  const all = storedSummaries();
  if (all.some(isRemoved)) write(all.filter((one) => !isRemoved(one)));
}

export const findSummary = (owner: string, patient: string): Summary | undefined =>
  storedSummaries().find((one) => one.owner === owner && one.patient === patient);

export const saveSummary = (summary: Summary): void =>
  write([...storedSummaries().filter((one) => one.owner !== summary.owner || one.patient !== summary.patient), summary]);

export const removeSummary = (owner: string, patient: string): void => remove((one) => one.owner === owner && one.patient === patient);

/** Deletes all cards that a wallet has saved. */
export const forgetSummaries = (owner: string): void => remove((one) => one.owner === owner);
