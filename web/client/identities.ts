// Tells what kind of party an id belongs to, although a portal listener hides patients' identities from strangers.
import { UNAUTHORISED } from "./rpc.js";
import type { Session } from "./session.js";

export interface Party {
  kind: string;
  sponsor: string | null;
}

/** Returns a party's kind and sponsor, or null for an unknown id. A refused entry is a patient's, whose sponsor stays unknown. */
export async function partyOf(session: Pick<Session, "state">, id: string): Promise<Party | null> {
  try {
    return await session.state("identity", id);
  } catch (error) {
    if ((error as { code?: string }).code !== UNAUTHORISED) throw error;
    return { kind: "patient", sponsor: null };
  }
}
