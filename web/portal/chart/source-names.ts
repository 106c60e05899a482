// The names of the institutions and people that wrote a chart's records.

import type { Session } from "../../client/session.js";
import { calledText, nameOf, short, type Named } from "../parts/names.js";

const namesBySession = new WeakMap<Session, Map<string, Named>>();

/** Looks up the names that are not yet known, and returns whether it found any. */
export async function loadNames(session: Session, ids: Iterable<string>): Promise<boolean> {
  const names = namesBySession.get(session) ?? new Map<string, Named>();
  namesBySession.set(session, names);
  const missing = [...new Set(ids)].filter((id) => !names.has(id));
  // If the node does not respond, lines show the ID, and the next call asks again.
  const results = await Promise.allSettled(missing.map(async (id) => names.set(id, await nameOf(session, id))));
  return results.some((result) => result.status === "fulfilled");
}

/** Returns the name of a source, or its shortened ID while the name is unknown. */
export function sourceName(session: Session, id: string): string {
  const named = namesBySession.get(session)?.get(id);
  return named ? calledText(named) : short(id);
}
