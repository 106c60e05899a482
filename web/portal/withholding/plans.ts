// Plans what withholding or sharing records changes in one account, like client/operations/withholding/plans.py.

import { Family } from "../../client/record-family.ts";
import type { ChartLinks } from "../../client/record-links.ts";
import { type Condition, type Denial, lastingName, namesIn, namesOf, naming, selectedBy, staysIn } from "./conditions.ts";
import { type Resource, STAY_TYPES, keptForSafety, namesOfEncounters, typeOf } from "./stays.ts";

export interface Plan {
  /** The records that become withheld or readable again, with all versions and parts. */
  changed: string[];
  /** The chosen records that stay as they are, such as a stay's allergies, or a result of a withheld report. */
  kept: string[];
  /** The other records that share a withheld part. They stay readable without it. */
  sharers: string[];
  /** The chosen records that could not be read or named, so that they or their parts are not covered. */
  unread: string[];
  conditions: Condition[];
  replacedIds: string[];
  /** Whether the records that arrive later for a withheld stay are no longer withheld. */
  endsStay: boolean;
}

const NO_CHANGE: Plan = { changed: [], kept: [], sharers: [], unread: [], conditions: [], replacedIds: [], endsStay: false };
const withParts = (chart: ChartLinks, recordIds: string[]): string[] => new Family(chart, recordIds).select("withhold").taken;
const listing = (chart: ChartLinks, recordIds: string[]): Condition[] => naming(recordIds.flatMap((id) => lastingName(chart, id)));

function without(recordIds: string[], otherIds: string[]): string[] {
  const others = new Set(otherIds);
  return recordIds.filter((id) => !others.has(id));
}

export function planRecords(chart: ChartLinks, recordIds: string[], rules: Condition[] = []): Plan {
  const family = new Family(chart, recordIds);
  const { taken, shared, unread } = family.select("withhold");
  const listedIds = without(taken.filter((id) => chart.links.has(id)), selectedBy(chart, rules));
  // An original from a file has no name, but custodians find it from its converted records.
  const namelessIds = without(listedIds, [...family.originals]).filter((id) => !lastingName(chart, id).length);
  return { ...NO_CHANGE, changed: without(taken, [...namelessIds, ...chart.unreadIds()]), sharers: [...new Set(Object.values(shared).flat())],
    unread: [...new Set([...unread, ...namelessIds, ...(family.isComplete ? [] : chart.unreadIds())])], conditions: [...rules, ...listing(chart, listedIds)] };
}

/** Plans to withhold a stay's records, and those that name the stay later. */
export function planStay(chart: ChartLinks, memberIds: string[], resources: Map<string, Resource>, keepsEssentials: boolean): Plan {
  const kept = keepsEssentials ? keptForSafety(memberIds, chart, resources) : [];
  const rules = naming(namesOfEncounters(chart, resources, memberIds.filter((id) => typeOf(chart, id) === "Encounter")))
    .map(({ institutions, instances }) => ({ institutions, related: instances, resource_types: keepsEssentials ? STAY_TYPES : null }));
  return { ...planRecords(chart, without(memberIds, kept), rules), kept };
}

/** Plans to share records again. A part stays withheld while it belongs to another withheld record. */
export function planSharing(chart: ChartLinks, recordIds: string[], denials: Map<string, Denial>): Plan {
  const withheldIds = selectedBy(chart, [...denials.values()].flat());
  const otherIds = without(withheldIds, withParts(chart, recordIds));
  const chosenIds = without(withheldIds, otherIds);
  const changed = without(chosenIds, withParts(chart, otherIds));
  const sharedNames = new Set(changed.flatMap((id) => namesOf(chart, id)));
  const isAffected = (condition: Condition): boolean =>
    staysIn(condition).some((name) => sharedNames.has(name)) || selectedBy(chart, [condition]).some((id) => changed.includes(id));
  const replaced = [...denials].filter(([, denial]) => denial.some(isAffected));
  const earlierConditions = replaced.flatMap(([, denial]) => denial);
  const conditions = earlierConditions.flatMap((condition) => (isAffected(condition)
    ? naming([...namesIn(condition), ...selectedBy(chart, [condition]).flatMap((id) => lastingName(chart, id))].filter((name) => !sharedNames.has(name)))
    : [condition]));
  return { ...NO_CHANGE, changed, kept: without(chosenIds, changed), conditions, replacedIds: replaced.map(([id]) => id),
    endsStay: earlierConditions.some((condition) => condition.related && isAffected(condition)) };
}

/** Plans to withhold the parts that her denials do not name. `kept` has the records that they name. */
export function planMissingParts(chart: ChartLinks, denials: Map<string, Denial>): Plan {
  const kept = selectedBy(chart, [...denials.values()].flat());
  const changed = without(withParts(chart, kept).filter((id) => chart.links.has(id) && lastingName(chart, id).length), kept);
  return { ...NO_CHANGE, changed, kept, conditions: listing(chart, changed) };
}
