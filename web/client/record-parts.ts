// Finds the files, listings and content records that are erased with a record, by the rules of client/operations/charts/parts.py.

import { type Line, chartOf } from "./chart.js";
import { contentIdsIn, isPart, listingId } from "./content-ids.ts";
import { LARGE, read, stream } from "./reading.js";
import type { Session } from "./session.js";

const OUTAGE_CODES = /^(rpc\.|custodian\.stale|vault\.(behind|unavailable))/;
const FILE_URL = /^(urn:(uuid|oid):.+|(.*\/)?Binary\/(?![0-9a-f]{32}\.)[^/]+)$/;
const NARRATIVE_URL = /(?<=(?:src|href)=["'])[^"']+/g;
const REFERENCE_KEYS = ["reference", "valueUri", "valueUrl", "div"];
const RESOURCE_BYTES_MAX = 16 * 1024 * 1024;

type Header = Record<"resource_type" | "resource_id" | "full_url", string>;
type Links = ReturnType<typeof linksOf>;

const baseOf = (fullUrl: string): string => fullUrl.split("/").slice(0, -2).join("/");

function linksOf({ resource_type: type, resource_id: id, full_url: fullUrl }: Header, text: string) {
  const [attachments, references] = [[] as string[], [] as string[]];
  try {
    JSON.parse(text, (key, value: unknown) => {
      const urls = key === "url" ? attachments : REFERENCE_KEYS.includes(key) && !["AuditEvent", "Provenance"].includes(type) ? references : null;
      if (!urls || typeof value !== "string") return;
      const candidates: string[] = key === "div" ? value.match(NARRATIVE_URL) ?? [] : [value];
      urls.push(...candidates.map((url) => url.split("/_history")[0]).filter((url) => FILE_URL.test(url)));
    });
  } catch {
    // A file that is not JSON refers to no other file.
  }
  return { isBinary: type === "Binary", fullUrl, localName: `${type}/${id}`, attachments, references, contentIds: contentIdsIn(text) };
}

async function linksOfLarge(session: Session, recordId: string, decision: unknown): Promise<Links> {
  const { header, bytes, pieces } = await stream(session, recordId, undefined, decision);
  const decoder = new TextDecoder();
  let text = "";
  if (bytes <= RESOURCE_BYTES_MAX) for await (const piece of pieces) text += decoder.decode(piece, { stream: true });
  return linksOf(header, text);
}

/** Returns the parts that an erasure includes, the attached files that it leaves, and the records that were unreadable. */
export async function partsToErase(session: Session, patient: string, recordIds: string[]): Promise<Record<"included" | "keptFiles" | "unreadRecords", string[]>> {
  const lines: Line[] = (await chartOf(session, patient)).filter((line) => !line.isErased);
  const lineById = new Map(lines.map((line) => [line.record, line]));
  const earlierById = new Map(lines.map((line) => [line.later, line.record]));
  const linksById = new Map<string, Links | null>();
  const idsByName = new Map<string, string[]>();
  const byAuthorOf = (recordId: string, otherIds: Iterable<string>) => [...otherIds].filter((id) => lineById.get(id)?.author === lineById.get(recordId)!.author);

  function versions(ids: string[]): Set<string> {
    const versionIds = new Set(ids.filter((id) => lineById.has(id)));
    for (const id of versionIds) for (const next of [lineById.get(id)!.later, earlierById.get(id)]) if (next && lineById.has(next)) versionIds.add(next);
    return versionIds;
  }

  /** A used-up quota for reading stops an erasure only if it could leave a large file's content, which nobody could find again. */
  function unlessUnreadable(error: { code?: string }): void {
    if (!error.code || OUTAGE_CODES.test(error.code)) throw error;
    if (error.code.startsWith("quota.") && [...ownerIds].some((id) => byAuthorOf(id, lineById.keys()).some(isPart))) throw error;
  }

  async function readLinks(ids: string[]): Promise<void> {
    const ownerById = new Map(ids.filter((id) => !isPart(id) && !linksById.has(id)).map((id) => [byAuthorOf(id, [listingId(id)])[0] ?? id, id]));
    for (const ownerId of ownerById.values()) linksById.set(ownerId, null);
    const note = (id: string, links: Links) => {
      linksById.set(ownerById.get(id)!, links);
      for (const name of [links.fullUrl, links.localName]) idsByName.set(name, [...(idsByName.get(name) ?? []), ownerById.get(id)!]);
    };
    for await (const { asked, opened, withheld } of read(session, [...ownerById.keys()])) {
      for (const { record, header, payload } of opened) note(record, linksOf(header, new TextDecoder().decode(payload)));
      for (const { record, refusal } of withheld) {
        if (refusal.code === LARGE) await linksOfLarge(session, record, asked).then((links) => note(record, links), unlessUnreadable);
        else unlessUnreadable(refusal);
      }
    }
  }

  /** Returns the Binaries that a URL in a record can mean. A sender's names count only for the same author. */
  function targets(recordId: string, url: string): string[] {
    const [ledgerId, base] = [/Binary\/([0-9a-f]{32})$/.exec(url)?.[1] ?? "", baseOf(linksById.get(recordId)!.fullUrl)];
    const namedIds = byAuthorOf(recordId, [url, `${base}/${url}`].flatMap((name) => idsByName.get(name) ?? []))
      .filter((id) => url.includes(":") || !base || ["", base].includes(baseOf(linksById.get(id)!.fullUrl)));
    const bundledIds = namedIds.filter((id) => lineById.get(id)!.bundle === lineById.get(recordId)!.bundle);
    return (lineById.has(ledgerId) ? [ledgerId] : bundledIds.length ? bundledIds : namedIds).filter((id) => linksById.get(id)?.isBinary ?? true);
  }

  const ownerIds = versions(recordIds);
  await readLinks([...ownerIds]).catch(unlessUnreadable);
  const urls = [...linksById].flatMap(([ownerId, links]) => links?.attachments.map((url) => [ownerId, url]) ?? []);
  const compartments = new Set([...ownerIds].map((id) => lineById.get(id)!.compartment));
  const isWithinReach = (line: Line) => session.identity === patient || [line.compartment, ...line.also].every((id) => compartments.has(id));
  if (urls.length) await readLinks(lines.filter(isWithinReach).map((line) => line.record)).catch(unlessUnreadable);

  const [attachedIds, ownFileIds] = [new Set<string>(), new Set<string>()];
  for (const [ownerId, url] of urls) {
    const fileIds = [...versions(targets(ownerId, url))];
    const isOwn = byAuthorOf(ownerId, versions(fileIds.slice(0, 1))).filter((id) => linksById.has(id)).length === fileIds.length;
    for (const fileId of fileIds) attachedIds.add(fileId);
    if (isOwn) for (const fileId of fileIds) ownFileIds.add(fileId);
  }
  // Other authors learn a file's id only when it is anchored.
  const couldRefer = (line: Line, file: Line) => line.author === file.author || line.recordedMs >= file.recordedMs;
  const neededIds = versions(lines.filter(({ record }) => !ownerIds.has(record) && !ownFileIds.has(record) && !isPart(record)).flatMap((line) => {
    const links = linksById.get(line.record);
    if (!links) return [...ownFileIds].filter((id) => couldRefer(line, lineById.get(id)!));
    return [...links.attachments, ...links.references].flatMap((url) => targets(line.record, url));
  }));
  const unreadableIds = [...linksById.keys()].filter((id) => !linksById.get(id));
  const hasUnreadableFile = (id: string) => linksById.get(id)?.attachments.some((url) => !targets(id, url).length) && byAuthorOf(id, unreadableIds).length > 0;
  const erasedIds = [...new Set([...ownerIds, ...[...ownFileIds].filter((id) => !neededIds.has(id))])];
  const storedParts = erasedIds.flatMap((id) => byAuthorOf(id, [listingId(id), ...(linksById.get(id)?.contentIds ?? [])]));
  return {
    included: [...new Set([...erasedIds, ...storedParts])].filter((id) => !ownerIds.has(id) && !earlierById.has(id)), // The ledger adds later versions.
    keptFiles: [...attachedIds].filter((id) => !erasedIds.includes(id) && !earlierById.has(id)).toSorted(),
    unreadRecords: erasedIds.filter((id) => linksById.get(id) === null || hasUnreadableFile(id)).toSorted(),
  };
}
