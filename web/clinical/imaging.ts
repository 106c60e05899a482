// Connects an ImagingStudy with its reports, and with the records that hold its images.

import { codes, distinct, type Json, object, objects, select, text } from "./elements.ts";
import type { Chart, ChartRecord, Entry } from "./types.ts";

const BATCH = "urn:consilium:dicom-batch";
const UID_SYSTEM = "urn:dicom:uid";

/** The images of one upload: the ID of their index, and those of the records over which their bytes are spread. */
export interface Batch {
  index: string;
  content: string[];
}

/** Returns a study's batches. It has none if its images are only in the author's own archive. */
export function batchesOf(study: Json): Batch[] {
  return objects(study.extension).filter(({ url }) => url === BATCH).map((batch) => {
    const recordIds = (name: string) => objects(batch.extension).filter(({ url }) => url === name)
      .map(({ valueUri }) => text(valueUri).replace("urn:consilium:content:", ""));
    return { index: recordIds("index")[0], content: recordIds("content") };
  });
}

export const studyUid = (study: Json): string => text(objects(study.identifier).find(({ system }) => system === UID_SYSTEM)?.value).replace("urn:oid:", "");

export const accessionNumber = (study: Json): string => text(objects(study.identifier).find(({ type }) => codes(type).includes("ACSN"))?.value);

/** Returns a resource's order numbers. A Study ID is left out, because scanners often count it up from 1. */
const numbersOf = (resource: unknown): string[] => distinct(["identifier", "basedOn.identifier", "imagingStudy.identifier", "context.related.identifier"]
  .flatMap((path) => select(resource, path)).map(object).filter(({ type }) => object(type).text !== "Study ID").map(({ value }) => text(value)));

/** Returns whether a report names a study. Institutions choose their order numbers independently, so only a UID is valid across sources. */
function isReportOf(report: Entry, study: Entry): boolean {
  if (!["DiagnosticReport", "DocumentReference"].includes(report.type) || study.type !== "ImagingStudy" || report.voided || study.voided) return false;
  const [resource, isSameSource] = [object(study.record.resource), report.source === study.source];
  const references = ["imagingStudy", "context.related"].flatMap((path) => select(report.record.resource, `${path}.reference`)).map(text);
  const names = isSameSource ? [...numbersOf(resource), `ImagingStudy/${text(resource.id)}`, study.record.fullUrl] : [];
  return [...numbersOf(report.record.resource), ...references]
    .some((name) => [...names, `urn:oid:${studyUid(resource)}`, `ImagingStudy/${study.recordId}`].includes(name));
}

export const reportsOf = <R extends ChartRecord>(chart: Chart<R>, study: Entry<R>): Entry<R>[] => chart.entries.filter((entry) => isReportOf(entry, study));

/** Returns the studies whose images a record's details offer: the record itself, or those that it reports on. */
export function viewableStudies<R extends ChartRecord>(chart: Chart<R>, entry: Entry<R>): Entry<R>[] {
  const studies = entry.type === "ImagingStudy" ? [entry] : chart.entries.filter((study) => isReportOf(entry, study));
  return studies.filter(({ record, voided }) => !voided && batchesOf(object(record.resource)).length);
}
