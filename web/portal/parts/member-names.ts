// The names of members that run no validator. No other member vouches for such a name, so its text says who chose it.

import { Institution } from "../../client/institutions.js";
import { pause } from "../../client/rpc.js";
import type { Session } from "../../client/session.js";
import { t } from "./language.js";
import { tidy } from "./staff.js";

const namesBySession = new WeakMap<Session, Map<string, Promise<string>>>();

/** Returns what a member calls itself, or an empty string if it does not answer within `waitMs`. */
export async function ownName(session: Session, institution: string, waitMs: number): Promise<string> {
  const names = namesBySession.get(session) ?? new Map<string, Promise<string>>();
  namesBySession.set(session, names);
  const asking = names.get(institution) ?? new Institution(session, institution).call("node.status", {})
    .then(({ name }) => (typeof name === "string" ? tidy(name) : ""), () => "");
  names.set(institution, asking);
  const name = await Promise.race([asking, pause(waitMs).then(() => "")]);
  return name && t("names.unconfirmed", { name });
}
