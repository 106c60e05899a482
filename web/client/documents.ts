// Fetches published documents, and verifies them against the ledger (client/operations/network/documents.py).

import { fromHex, packed, toHex } from "../msgpack.js";
import { tagged } from "./hash.js";
import { Refused } from "./refused.js";
import type { Session } from "./session.js";
import { loadSodium } from "./sodium.js";

const FETCH_TIMEOUT_MS = 30_000;

export interface DocumentState {
  publisher: string;
  name: string;
  version: number;
  media_type: string;
  /** The digest of the previous version. */
  replaces: string | null;
  withdrawn_ms: number | null;
}

/** Returns the institutions that have ever published a document. */
export const publishers = async (session: Session): Promise<string[]> => (await session.state("publishers"))?.institutions ?? [];

/** Fetches a document from the node at `address`. Throws Refused `documents.*` or `rpc.*`. */
export async function fetchDocument(session: Session, address: string, digest: string): Promise<{ about: DocumentState; bytes: Uint8Array }> {
  const about: DocumentState | null = await session.state("document", digest);
  if (!about) throw new Refused("documents.unknown", digest);
  if (about.withdrawn_ms !== null) throw new Refused("documents.withdrawn", digest);
  const url = `${address}/documents/${digest}`;
  const response = await fetch(url, { signal: AbortSignal.timeout(FETCH_TIMEOUT_MS) }).catch(() => null);
  if (!response?.ok) throw new Refused("rpc.unreachable", url);
  const bytes = new Uint8Array(await response.arrayBuffer());
  await loadSodium(); // A visitor without a wallet has not loaded it yet.
  const metadata = packed([fromHex(about.publisher), about.name, BigInt(about.version), about.media_type]);
  if (toHex(tagged("consilium/document/1", metadata, bytes)) !== digest) throw new Refused("documents.other_bytes", digest);
  return { about, bytes };
}
