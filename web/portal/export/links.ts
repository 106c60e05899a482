// Recognises the record that links two accounts of one patient (client/linking/document.py).

import type { Session } from "../../client/session.js";

const PROVIDER_FORMAT = "consilium-provider-link";
const FORMATS: unknown[] = ["consilium-account-link", PROVIDER_FORMAT];
const ID = /^[0-9a-f]{32}$/;

interface Half {
  account: string;
  record: string;
  end: string;
}

const isHalf = (half: Partial<Half> | null): half is Half => [half?.account, half?.record, half?.end].every((id) => typeof id === "string" && ID.test(id));

/**
 * Returns the other account if a record is a link that neither account has withdrawn, or else null. The signatures are
 * not checked, because a forged link only adds a line to the export's omissions.
 */
export async function linkedAccount(session: Session, record: string, value?: Record<string, unknown> | null): Promise<string | null> {
  const halves = value && FORMATS.includes(value.format) && Array.isArray(value.halves) ? value.halves.filter(isHalf) : [];
  const other = halves.find((half) => half.account !== session.identity);
  if (halves.length !== 2 || !other || !halves.some((half) => half.record === record)) return null;
  const ends = await Promise.all(halves.map(async (half) => (await session.state("erasure", half.end))?.requested_by === half.account));
  if (value?.format === PROVIDER_FORMAT) ends.push(...(await Promise.all(halves.map(async (half) => Boolean(await session.state("record", half.end))))));
  return !ends.includes(true) && (await session.state("record", other.record)) ? other.account : null;
}
