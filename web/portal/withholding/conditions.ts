// Writes withheld records into the conditions of denials, like client/operations/consent/withholding_conditions.py.

import { tagged } from "../../client/hash.js";
import type { ChartLinks, Header } from "../../client/record-links.ts";
import { toHex } from "../../msgpack.js";

const TAG_BYTES = 16;
const TAGS_MAX = 64;
const CONDITIONS_MAX = 8;
const DENIALS_MAX = 16;
/** The other places stay free for the patient's other consents that name no reader. */
const DENIALS_WANTED_MAX = DENIALS_MAX - 2;

/** A list of records has `instances`, and the rule for a stay has `related`. A consent from a FHIR file can have other criteria. */
export interface Condition {
  provision?: number;
  institutions?: string[] | null;
  instances?: string[] | null;
  related?: string[] | null;
  resource_types?: string[] | null;
}
export type Denial = Condition[];
/** A record's author and its hashed name, with a space between them. */
export type Name = string;
export type FullHeader = Header & { related?: string[]; is_cut?: boolean; period_start_ms?: number | bigint | null; period_end_ms?: number | bigint | null };

export const headerOf = (chart: ChartLinks, recordId: string): FullHeader => chart.links.get(recordId)!.header;
export const nameFor = (chart: ChartLinks, recordId: string, name: string): Name =>
  `${chart.line(recordId).author} ${toHex(tagged("consilium/reference/1", new TextEncoder().encode(name)).subarray(0, TAG_BYTES))}`;
const localName = (header: Header): string => header.resource_id && `${header.resource_type}/${header.resource_id}`;
const namesUnder = (authors: Condition["institutions"], tags: Condition["instances"]): Name[] =>
  (authors ?? []).flatMap((author) => (tags ?? []).map((tag) => `${author} ${tag}`));
const inParts = <T>(values: T[], size: number): T[][] =>
  Array.from({ length: Math.ceil(values.length / size) }, (_, index) => values.slice(index * size, (index + 1) * size));

/** Returns every name by which a condition can select a record. */
export function namesOf(chart: ChartLinks, recordId: string): Name[] {
  const header = headerOf(chart, recordId);
  return [header.full_url, localName(header)].filter(Boolean).map((name) => nameFor(chart, recordId, name));
}

/** Returns the name that a record's later versions have too, if it has one. */
export function lastingName(chart: ChartLinks, recordId: string): Name[] {
  const header = headerOf(chart, recordId);
  const name = /^https?:\/\//.test(header.full_url) ? header.full_url : localName(header) || header.full_url;
  return name ? [nameFor(chart, recordId, name)] : [];
}

/** Returns the names of what a record refers to, such as its Encounter. */
export const relatedNames = (chart: ChartLinks, recordId: string): Name[] => namesUnder([chart.line(recordId).author], headerOf(chart, recordId).related);

const hasOnly = (condition: Condition, ...criteria: string[]): boolean =>
  Object.entries(condition).every(([criterion, value]) => value === null || value === undefined || ["provision", "institutions", ...criteria].includes(criterion));

/** Returns the records that a condition lists, or nothing if it selects them by a rule. */
export const namesIn = (condition: Condition): Name[] => (hasOnly(condition, "instances") ? namesUnder(condition.institutions, condition.instances) : []);

/** Returns the Encounters whose records a condition selects. */
export const staysIn = (condition: Condition): Name[] =>
  hasOnly(condition, "related", "resource_types") ? namesUnder(condition.institutions, condition.related) : [];

/** Returns the fewest conditions that select these records. */
export function naming(names: Iterable<Name>): Condition[] {
  const pairs = [...new Set(names)].sort().map((name) => name.split(" "));
  return [...new Set(pairs.map(([author]) => author))].flatMap((author) =>
    inParts(pairs.filter((pair) => pair[0] === author).map(([, tag]) => tag), TAGS_MAX).map((instances) => ({ instances, institutions: [author] })));
}

/** Returns the records that a denial with these conditions applies to, and their later versions. A custodian also denies a record whose references were cut. */
export function selectedBy(chart: ChartLinks, conditions: Condition[]): string[] {
  const listedNames = new Set(conditions.flatMap(namesIn));
  const rules = conditions.map((condition) => ({ ...condition, stays: new Set(staysIn(condition)) })).filter(({ stays }) => stays.size);
  const selectedIds = new Set([...chart.links.keys()].filter((id) => {
    const [names, header] = [namesOf(chart, id), headerOf(chart, id)];
    return names.some((name) => listedNames.has(name)) || rules.some(({ stays, institutions, resource_types: types }) =>
      institutions!.includes(chart.line(id).author) && (types?.includes(header.resource_type) ?? true) &&
      (header.is_cut || [...names, ...relatedNames(chart, id)].some((name) => stays.has(name))));
  }));
  for (const id of selectedIds) if (chart.lines.has(chart.line(id).later ?? "")) selectedIds.add(chart.line(id).later!);
  return [...selectedIds].filter((id) => chart.links.has(id));
}

const asDenials = (conditions: Condition[]): Denial[] =>
  inParts([...conditions.filter((condition) => !namesIn(condition).length), ...naming(conditions.flatMap(namesIn))], CONDITIONS_MAX);

/** Returns the earlier denials to revoke and the denials to grant, if `usedCount` places are taken. */
export function packed(earlier: Map<string, Denial>, conditions: Condition[], usedCount: number): { revokedIds: string[]; denials: Denial[] } {
  const unpacked = { revokedIds: [], denials: asDenials(conditions) };
  if (usedCount + unpacked.denials.length <= DENIALS_WANTED_MAX) return unpacked;
  const earlierConditions = [...earlier.values()].flat();
  let denials = [...unpacked.denials, ...asDenials(earlierConditions)];
  if (usedCount - earlier.size + denials.length > DENIALS_MAX) denials = asDenials([...conditions, ...earlierConditions]);
  return denials.length < earlier.size + unpacked.denials.length ? { revokedIds: [...earlier.keys()], denials } : unpacked;
}
