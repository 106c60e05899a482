// The names of other patients, such as children and relatives. The ledger has no names, so this device keeps them,
// encrypted with the wallet.

import type { Session } from "../../client/session.js";
import type { Home } from "../home.js";

type Names = Record<string, string>;

/** The names that the people's charts give. */
const CHART_NAMES = "chart-names";
/** The names that the user has typed or scanned. They take precedence. */
const CHOSEN_NAMES = "chosen-names";
/** Earlier releases stored the typed names unencrypted under this key. */
const LEGACY_KEY = "consilium.called";
export const NAME_CHARS_MAX = 60;

const homes = new WeakMap<Session, Home>();
/** Dispatches `change` after a name or the list of relations has changed. */
export const peopleChanges = new EventTarget();

/** Connects a session to the wallet storage that holds its names. */
export function useNamesOf(session: Session, home: Home): void {
  homes.set(session, home);
}

function legacyNames(): Names {
  try {
    return JSON.parse(localStorage.getItem(LEGACY_KEY) ?? "{}");
  } catch {
    return {}; // The browser blocks storage.
  }
}

/** Returns a person's name, or an empty string if this device does not know it. */
export function personName(session: Session, id: string): string {
  const home = homes.get(session);
  if (!home) return "";
  return (home.things(CHOSEN_NAMES)?.[id] ?? legacyNames()[id]) || home.things(CHART_NAMES)?.[id] || "";
}

async function store(session: Session, key: string, id: string, name: string): Promise<void> {
  const home = homes.get(session);
  if (!home || home.things(key)?.[id] === name) return;
  await home.keepThings(key, (before: Names | null) => ({ ...before, [id]: name }));
  peopleChanges.dispatchEvent(new Event("change"));
}

/** Stores the user's name for a person. An empty name restores the one from the chart. */
export const choosePersonName = (session: Session, id: string, name: string): Promise<void> => store(session, CHOSEN_NAMES, id, name);

/** Stores the name from a person's chart. If that fails, the next visit to the chart tries again. */
export async function learnPersonName(session: Session, id: string, name: string): Promise<void> {
  if (name) await store(session, CHART_NAMES, id, name).catch(() => {});
}
