// Lists a patient's identifiers, and finds the institution that issued each record number.

import { conceptText, qualified, type Formats } from "./datatypes.ts";
import type { Described } from "./describe.ts";
import { groupBy, object, objects, text, type Json } from "./elements.ts";
import type { PatientIdentifier, ReaderInstitution } from "./types.ts";

const RECORD_NUMBER_TYPES = new Set(["MR", "PI"]);

/** An identifier as one source recorded it. */
interface Listed {
  identifier: Json;
  system: string;
  source: string;
  recordedMs: number;
}

/** Ignores the spellings of a system that the gateway ignores too. */
const normaliseSystem = (system: unknown): string => text(system).toLowerCase().replace(/^(urn:oid:|oid:|https?:\/\/)/, "").replace(/\/+$/, "");

/** Many senders give a record number no coded type, so only the code of another type, such as a passport's, rules it out. */
function isRecordNumber({ identifier }: Listed): boolean {
  const codes = objects(object(identifier.type).coding).map(({ code }) => text(code).toUpperCase()).filter(Boolean);
  return !codes.length || codes.some((code) => RECORD_NUMBER_TYPES.has(code));
}

/** Returns the identifiers of Patient resources: the reader's own numbers, then other institutions', then all others. */
export function patientIdentifiers(formats: Formats, patients: Described[], reader?: ReaderInstitution): PatientIdentifier[] {
  const all = patients.flatMap(({ resource, entry: { record } }) => objects(resource.identifier)
    .filter(({ value }) => text(value) && value !== resource.id)
    .map((identifier): Listed => ({ identifier, system: normaliseSystem(identifier.system), source: record.source, recordedMs: record.recordedMs })));
  const ownSystems = new Set(reader?.recordNumberSystems.map(normaliseSystem));
  const systemCounts = new Map([...groupBy(all.filter(isRecordNumber), ({ source }) => source)]
    .map(([source, numbers]) => [source, new Set(numbers.map(({ system }) => system)).size]));
  const systemCount = ({ source }: Listed) => systemCounts.get(source) ?? 0;

  const issuerOf = (copies: Listed[]): Pick<PatientIdentifier, "source" | "issuer"> => {
    const [{ system }] = copies;
    if (reader && ownSystems.has(system)) return { source: reader.id, issuer: "" };
    const assigner = copies.map(({ identifier }) => text(object(identifier.assigner).display)).find(Boolean) ?? "";
    const authority = system.split("/")[0];
    // Hospitals also store each other's numbers. The issuer is most likely the source that lists the fewest kinds, and did so first.
    const [likeliest] = copies.filter(isRecordNumber).filter(({ source }) => !ownSystems.size || source !== reader?.id)
      .sort((a, b) => systemCount(a) - systemCount(b) || a.recordedMs - b.recordedMs);
    if (!likeliest) return { source: "", issuer: assigner || (copies.some(isRecordNumber) ? authority : "") };
    return { source: likeliest.source, issuer: assigner || (systemCount(likeliest) > 1 ? authority : "") };
  };

  const ranked = [...groupBy(all, ({ identifier, system, source }) => `${system || source}|${text(identifier.value)}`).values()].map((copies) => {
    const [{ identifier: { type, use, value } }] = copies;
    const isFormer = use === "old" || use === "temp";
    const label = qualified(conceptText(formats, type) || formats.language.phrase("identifier"), isFormer ? formats.language.code(text(use)) : "");
    const shown = { label, value: text(value), ...issuerOf(copies) };
    const firstRecordedMs = Math.min(...copies.map(({ recordedMs }) => recordedMs));
    return { shown, rank: [shown.source !== reader?.id, !copies.some(isRecordNumber), isFormer, !type, firstRecordedMs].map(Number) };
  });
  return ranked.sort((a, b) => a.rank.map((part, index) => part - b.rank[index]).find(Boolean) ?? 0).map(({ shown }) => shown);
}
