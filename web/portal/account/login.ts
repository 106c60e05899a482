// What the shell needs after a patient has unlocked their wallet. It loads with the first login, not with the first view.

import type { Session } from "../../client/session.js";
import type { Home } from "../home.js";
import { maintain, readinessOf } from "./readiness.ts";
import { openRecoveries, type Recovery } from "./recoveries.ts";

/** Returns the account's open recoveries, or null if the wallet cannot open the records yet. Then `<cs-waiting>` takes over. */
export async function admit(session: Session, home: Home): Promise<Recovery[] | null> {
  if ((await readinessOf(session, home)) === "ready") return start(session, home);
  await import("./waiting.ts");
  return null;
}

/** Starts the background work of a login, and returns the account's open recoveries. */
export function start(session: Session, home: Home): Promise<Recovery[]> {
  void maintain(session, home);
  return openRecoveries(session, session.identity);
}
