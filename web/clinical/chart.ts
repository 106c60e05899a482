// A chart that describes its records, and builds its lists, on first use.

import { attachmentElements } from "./attachments.ts";
import { BANNER_TYPES, buildBanner } from "./banner.ts";
import { Calendar } from "./calendar.ts";
import { isReview } from "./decisions.ts";
import { describe, memberReferences, type Described } from "./describe.ts";
import { isDirective } from "./directives.ts";
import { fold, object, objects } from "./elements.ts";
import { isGenetic } from "./genetics.ts";
import { Language } from "./language.ts";
import { reconcileAllergies, reconcileImmunizations, reconcileProblems } from "./lists.ts";
import { reconcileMedications, reviewText } from "./medications.ts";
import { dateOf, hasCode, newestFirst } from "./reconcile.ts";
import { isContained, locate, References, typeOf } from "./references.ts";
import { categoryOf } from "./resource-types.ts";
import { buildSeries } from "./series.ts";
import { standingOf } from "./status.ts";
import type { Context } from "./titles.ts";
import type { Category, Chart, ChartRecord, DisplayOptions, Entry, Test } from "./types.ts";

const MEDICATION_TYPES = ["MedicationRequest", "MedicationStatement", "MedicationDispense", "MedicationAdministration"];

function lazy<T>(compute: () => T): () => T {
  let cached: { value: T } | undefined;
  return () => (cached ??= { value: compute() }).value;
}

/** Returns the records that another entry shows. Each has an ancestor that is not nested, so a cycle hides nothing. */
function findNested(context: Context, records: readonly ChartRecord[]): Set<ChartRecord> {
  const children = new Map(records.map((record) => {
    const resource = object(record.resource);
    const resolve = (references: unknown[], type: string) => references.flatMap((reference) => {
      const target = context.references.resolve(record, reference);
      return target && !isContained(target) && typeOf(target.resource) === type && target.record.confirmed === record.confirmed ? [target.record] : [];
    });
    const shown = [...resolve(memberReferences(resource), "Observation"), ...resolve([resource.medicationReference], "Medication"),
      ...resolve(attachmentElements(resource).map(({ url }) => url), "Binary")];
    return [record, shown.length && standingOf(context, locate(record)).voided ? [] : shown];
  }));
  const referenced = new Set([...children.values()].flat());
  const nested = new Set(records.filter((record) => !referenced.has(record)).flatMap((root) => children.get(root) ?? []));
  for (const record of nested) for (const child of children.get(record) ?? []) nested.add(child);
  return nested;
}

/** The media type of an empty record that only conceals the size of its bundle on the ledger. */
const PADDING_TYPE = "application/vnd.consilium.padding";

/** Describes and reconciles the records that a reader may see. Malformed resources cause no exception. */
export function buildChart<R extends ChartRecord>(given: readonly R[], options: DisplayOptions): Chart<R> {
  const records = given.filter((record) => object(record.resource).contentType !== PADDING_TYPE);
  const language = new Language(options);
  const context: Context = { language, calendar: new Calendar(language, options), references: new References(records) };
  const clinicContext = lazy((): Context => ({ ...context, calendar: new Calendar(language, options, true) }));
  const nested = lazy(() => findNested(context, records));
  const cache = new Map<R, Described<R>>();
  const described = (record: R) => {
    let item = cache.get(record);
    if (!item) {
      cache.set(record, item = describe(object(record.resource).resourceType === "Appointment" ? clinicContext() : context, locate(record)));
      item.entry.nested = nested().has(record);
    }
    return item;
  };
  const ofType = (...types: string[]) => records.filter((record) => types.includes(typeOf(record.resource))).map(described);
  const containedObservations = () => records.flatMap((record) => objects(object(record.resource).contained)
    .filter((resource) => typeOf(resource) === "Observation" && typeOf(record.resource) !== "FamilyMemberHistory" && !described(record).entry.voided)
    .filter((resource) => !isGenetic(resource) || !isGenetic(object(record.resource)))
    .map((resource) => describe(context, { record, resource }, false)));
  const isUpcoming = (item: Described) => {
    const end = context.calendar.date(item.resource.end) ?? item.entry.date;
    return !hasCode(item, "cancelled", "noshow", "fulfilled", "entered-in-error") && end !== null && !context.calendar.hasPassed(end);
  };

  const byId = lazy(() => new Map(records.map((record) => [record.recordId, record])));
  const entriesWhere = (matches: (record: R) => boolean) => records.filter(matches).map(described).sort(newestFirst).map(({ entry }) => entry);
  const entries = lazy(() => entriesWhere(() => true));
  const banner = lazy(() => buildBanner(context, records.filter(({ resource }) => BANNER_TYPES.includes(typeOf(resource)) || isDirective(object(resource))).map(described),
    options.institution));
  const medications = lazy(() => ({
    ...reconcileMedications(context, ofType(...MEDICATION_TYPES)), review: reviewText(context, records.filter(({ resource }) => isReview(object(resource)))),
  }));
  const allergies = lazy(() => reconcileAllergies(context, ofType("AllergyIntolerance")));
  const problems = lazy(() => reconcileProblems(context, ofType("Condition")));
  const immunizations = lazy(() => reconcileImmunizations(context, ofType("Immunization")));
  const upcoming = lazy(() => ofType("Appointment").filter(isUpcoming).sort((a, b) => dateOf(a).ms - dateOf(b).ms).map(({ entry }) => entry));
  const geneticReports = () => records.filter(({ resource }) => typeOf(resource) === "DiagnosticReport" && isGenetic(object(resource))).map(described);
  const observations = lazy(() => [...ofType("Observation"), ...containedObservations(), ...geneticReports()]);
  const results = lazy(() => buildSeries(context, observations()));
  // Tests of the same rank keep the order in which the laboratory has reported them.
  const flowsheet = lazy(() => {
    const positions = new Map(ofType("DiagnosticReport").flatMap(({ entry }) => entry.results.map(({ recordId }, index) => [recordId, index])));
    const positionOf = ({ points }: Test) => positions.get(points[points.length - 1].recordId) ?? 0;
    return buildSeries(context, observations(), true).tests.sort((a, b) => positionOf(a) - positionOf(b));
  });
  return {
    get entries() { return entries(); },
    get banner() { return banner(); },
    get medications() { return medications(); },
    get allergies() { return allergies(); },
    get problems() { return problems(); },
    get immunizations() { return immunizations(); },
    get upcoming() { return upcoming(); },
    get series() { return results().series; },
    get tests() { return results().tests; },
    get flowsheet() { return flowsheet(); },
    entry(recordId: string): Entry<R> | undefined {
      const record = byId().get(recordId);
      return record && described(record).entry;
    },
    entriesWhere,
    category: (category: Category) => entriesWhere((record) => categoryOf(object(record.resource)) === category),
    search(query: string) {
      const words = fold(query).split(" ");
      return entries().filter(({ searchText }) => words.every((word) => searchText.includes(word)));
    },
    categoryLabel: (category: Category) => language.kind(category),
  };
}
