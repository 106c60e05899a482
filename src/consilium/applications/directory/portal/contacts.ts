// The hook `contacts` (web/portal/parts/hooks.ts): how to reach an institution and which services it offers, from its listing.

import { fetchDocument } from "consilium-web/client/documents.ts";
import type { Session } from "consilium-web/client/session.js";
import type { Contact } from "consilium-web/portal/parts/hooks.ts";
import { nodeAddress } from "consilium-web/portal/parts/node.js";
import { type Entry, readListing } from "./listing.ts";

async function entriesOf(session: Session, institution: string): Promise<Entry[]> {
  const { value: listing, timeMs } = await session.stateAt("directory.listed", institution);
  if (!listing || timeMs >= listing.until_ms) return [];
  const { bytes } = await fetchDocument(session, nodeAddress(), listing.document);
  return readListing(bytes, new Date(timeMs).toISOString().split("T")[0]);
}

export async function servicesOf(session: Session, institution: string): Promise<{ id: string; name: string }[]> {
  const namesById = new Map((await entriesOf(session, institution)).map(({ serviceId, name }) => [serviceId, name]));
  return [...namesById].map(([id, name]) => ({ id, name }));
}

export async function contactOf(session: Session, institution: string): Promise<Contact | null> {
  const entry = (await entriesOf(session, institution)).find(({ phone }) => phone);
  return entry ? { phone: entry.phone, address: entry.place?.address ?? "" } : null;
}
