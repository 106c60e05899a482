// Resolves references between the records of a chart.

import { groupBy, object, objects, text, type Json } from "./elements.ts";
import type { ChartRecord } from "./types.ts";

/** A resource and the record that holds it. A contained resource has the record of its container. */
export interface Located<R extends ChartRecord = ChartRecord> {
  record: R;
  resource: Json;
}

export const locate = <R extends ChartRecord>(record: R): Located<R> => ({ record, resource: object(record.resource) });
export const typeOf = (resource: unknown): string => text(object(resource).resourceType) || "Unknown";
export const isContained = ({ record, resource }: Located): boolean => resource !== record.resource;
const hasIdentity = ({ resource }: ChartRecord): boolean => Boolean(object(resource).id ?? object(resource).identifier);

export class References {
  readonly #byName: Map<string, { record: ChartRecord }[]>;

  constructor(records: readonly ChartRecord[]) {
    // Institutions choose their IDs independently, so only a record ID is valid across sources.
    const names = records.flatMap((record) => {
      const [type, id] = [typeOf(record.resource), text(object(record.resource).id)];
      return [record.fullUrl && `${record.source} ${record.fullUrl}`, id && `${record.source} ${type}/${id}`, `${type}/${record.recordId}`]
        .flatMap((name) => (name ? [{ name, record }] : []));
    });
    this.#byName = groupBy(names, ({ name }) => name);
  }

  /** Returns the target of a Reference or URL in a record. If a source reused an ID, the target recorded closest in time wins. */
  resolve(from: ChartRecord, reference: unknown): Located | undefined {
    const url = (text(reference) || text(object(reference).reference)).replace(/\/_history\/[^/]*$/, "");
    if (!url) return undefined;
    if (url.startsWith("#")) {
      const resource = objects(object(from.resource).contained).find(({ id }) => id === url.slice(1));
      return resource && { record: from, resource };
    }
    const relative = url.split("/").slice(-2).join("/");
    const base = (from.fullUrl ?? "").split("/").slice(0, -2).join("/");
    const names = [`${from.source} ${base}/${url}`, `${from.source} ${url}`, `${from.source} ${relative}`, relative];
    const candidates = names.map((name) => this.#byName.get(name)).find(Boolean);
    if (candidates && candidates.length > 1 && url.startsWith("urn:") && from.bundleId) {
      // A source may use a URN again in another bundle. A guess could change the drug of an order.
      const own = candidates.filter(({ record }) => record.bundleId === from.bundleId);
      // An entry that the chart already had is not recorded again. A later resource with an identity may be a correction, though.
      const earlier = candidates.filter(({ record }) => record.recordedMs <= from.recordedMs || hasIdentity(record));
      const [only, ...others] = own.length ? own : earlier;
      if (only && !others.length && (own.length || only.record.recordedMs <= from.recordedMs)) return locate(only.record);
      const isSameResource = candidates.every(({ record }) =>
        typeOf(record.resource) === "Patient" || url === `urn:uuid:${text(object(record.resource).id)}`);
      if (!isSameResource) return undefined;
    }
    const distance = ({ record }: { record: ChartRecord }) => Math.abs(record.recordedMs - from.recordedMs);
    return candidates && locate(candidates.reduce((best, next) => (distance(next) < distance(best) ? next : best)).record);
  }
}
