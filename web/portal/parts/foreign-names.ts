// The names of another network's institutions and clinicians. The ledger proves the institution and the network, and the
// clinician's own institution has encrypted their name to the patient.

import { stateKey } from "../../client/codec.js";
import { fetchLetter } from "../../client/letters.js";
import type { Session } from "../../client/session.js";
import { tidy } from "./staff.js";

export interface ForeignInstitution { name: string; called: string; country: string }

/** Returns a country's name in the page's language. */
export const countryName = (code: string): string => new Intl.DisplayNames([document.documentElement.lang || "en"], { type: "region" }).of(code) ?? code;

async function clinicianName(session: Session, reader: string): Promise<string> {
  const parts = [session.identity as string, reader];
  const known = await session.state("federation.introduction", ...parts) as { sealed: string } | null;
  if (!known) return "";
  const sealed = await fetchLetter(session, session.wallet, stateKey("federation.introduction", ...parts), known.sealed);
  return tidy(new TextDecoder().decode(session.wallet.unseal(sealed)));
}

/** Returns the names of a foreign institution or clinician, or null for a guest with a share link. */
export async function foreignName(session: Session, id: string, sponsor: string): Promise<{ name: string; at: string } | null> {
  const [own, employer] = await Promise.all([id, sponsor].map((one) => session.state("federation.foreigninstitution", one) as Promise<ForeignInstitution | null>));
  const institution = own ?? employer;
  if (!institution) return null;
  const network = `${tidy(institution.called)} (${countryName(institution.country)})`;
  if (own) return { name: tidy(own.name), at: network };
  return { name: await clinicianName(session, id).catch(() => ""), at: `${tidy(institution.name)}, ${network}` };
}
