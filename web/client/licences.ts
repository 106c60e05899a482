// Checks a practitioner's licences on the ledger, as `is_licensed` in client/operations/network/credentials.py does.

import { pastEvents } from "./events.js";
import type { Session } from "./session.js";

/** Returns when a licence ends, or 0 if it is revoked or its issuer is no longer an independent, accredited one. */
export async function licenceEnd(session: Session, practitioner: string, licence: string): Promise<number> {
  const [person, credential] = await Promise.all([session.state("identity", practitioner), session.state("credential", licence)]);
  if (person?.status !== "active" || !person.sponsor || credential?.kind !== "licence" || credential.subject !== practitioner) return 0;
  const [employer, issuer] = await Promise.all([session.state("identity", person.sponsor), session.state("identity", credential.issuer)]);
  const isAccredited = issuer?.status === "active" && issuer.roles.includes("issuer") && credential.issuer !== person.sponsor;
  return isAccredited && employer?.status === "active" && credential.revoked_ms === null ? Number(credential.not_after) : 0;
}

export async function isLicensed(session: Session, practitioner: string): Promise<boolean> {
  const { value: indexed, timeMs } = await session.stateAt("licences", practitioner);
  const ids: string[] = indexed?.unrevoked.map((one: { credential: string }) => one.credential) ?? [];
  // The index lacks licences from before protocol version 5.
  if (!indexed && (await session.state("identity", practitioner))?.kind === "practitioner") {
    for await (const { data } of pastEvents(session.rpc, { kinds: ["credential.issued"], subject: practitioner })) ids.push(data.credential);
  }
  return (await Promise.all(ids.map((id) => licenceEnd(session, practitioner, id)))).some((endMs) => endMs > timeMs);
}
