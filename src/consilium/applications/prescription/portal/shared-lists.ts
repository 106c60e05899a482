// The lists in a patient's order (model/delivery.py), and the limits within which they fit in one call.

const ALLERGIES_MAX = 40;
const MEDICINES_MAX = 100;
const CODES_MAX = 4;
const LINE_CHARS_MAX = 160;
const DETAILS_CHARS_MAX = 400;
const SHORT_DETAILS_CHARS_MAX = 40;
/** A call that another node relays has room for this and the permit. */
const LISTS_BYTES_MAX = 9 * 1024;

export interface SharedItem {
  name: string;
  codes?: [system: string, code: string][];
  details?: string;
  is_certain?: boolean;
  is_reported?: boolean;
  is_prescribed?: boolean;
  is_not_drug?: boolean;
}

export interface SharedChart {
  allergens: SharedItem[];
  medicines: SharedItem[];
  is_incomplete: boolean;
}

export interface SharedLists {
  allergies: string[];
  chart: SharedChart;
}

const shortened = (line: string, charsMax = LINE_CHARS_MAX): string => (line.length > charsMax ? `${line.slice(0, charsMax - 1)}…` : line).toWellFormed();
const isTooLarge = (lists: SharedLists): boolean => new TextEncoder().encode(JSON.stringify(lists)).length > LISTS_BYTES_MAX;
const lineCount = ({ allergies, chart }: SharedLists): number => allergies.length + chart.allergens.length + chart.medicines.length;

function trimmed({ allergies, chart }: SharedLists, codesMax: number, detailsCharsMax: number): SharedLists {
  const trim = (item: SharedItem): SharedItem => ({
    ...item, name: shortened(item.name), details: item.details ? shortened(item.details, detailsCharsMax) : undefined,
    codes: item.codes?.filter((parts) => parts.every((part) => part && part.length <= LINE_CHARS_MAX)).slice(0, codesMax),
  });
  return {
    allergies: allergies.slice(0, ALLERGIES_MAX).map((line) => shortened(line)),
    chart: { ...chart, allergens: chart.allergens.slice(0, ALLERGIES_MAX).map(trim), medicines: chart.medicines.slice(0, MEDICINES_MAX).map(trim) },
  };
}

/** Shortens long lists. It drops details before it drops a line, and marks the result as incomplete if a line is missing. */
export function withinLimits(whole: SharedLists): SharedLists {
  const candidates = [trimmed(whole, CODES_MAX, DETAILS_CHARS_MAX), trimmed(whole, 1, SHORT_DETAILS_CHARS_MAX)];
  const lists = candidates.find((candidate) => !isTooLarge(candidate)) ?? trimmed(whole, 0, SHORT_DETAILS_CHARS_MAX);
  while (isTooLarge(lists)) [lists.chart.medicines, lists.chart.allergens, lists.allergies].find(({ length }) => length)?.pop();
  lists.chart.is_incomplete ||= lineCount(lists) < lineCount(whole);
  return lists;
}
