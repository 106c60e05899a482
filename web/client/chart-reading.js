// Reading a patient's chart with one request. Whatever a patient asks the ledger stays in its state, and counts against the patient's
// quota: a request that names each record of a long chart would use up a month's in some days. This one names compartments.
//
// Custodians release a decision page by page, the oldest records first, and from any place on: so the newest can come first.

import { segmentIdsOf } from "./chart.js";
import { fetchRecords, read, request } from "./reading.js";

/** Places of a decision's verdict (RELEASED_RECORDS_MAX of contracts/access/accounting.py). */
const PLACES = 65_536;
/** What a reader sees at first. */
const NEWEST = 50;
/** A shorter chart is read in one part, because the page with its older records would contain the newest again. */
const SHORT_CHART_RECORDS = 200;
/** Records in a page of a custodian. */
const PAGE_RECORDS = 512;
/** A page holds four times as many records if they are in segments. */
const SEGMENT_RECORD_WEIGHT = 1 / 4;
/** While the parts of one page are on their way, the records of another are opened. */
const PAGES_AT_ONCE = 2;
/** Some custodians know no lists. */
const BY_NAME = new Set(["custodian.incomplete", "custodian.unlisted", "chain.before_snapshot"]);

/**
 * Read records of one patient, the newest first, and hand over some at a time as `read` does.
 * @param {import("./session.js").Session} session @param {import("./chart.js").Line[]} lines the patient's whole chart
 * @param {string[]} records which of them
 * @param {{purpose?: string, told: (part: {opened: any[], withheld: any[]}) => void | Promise<void>, progress?: (count: number) => void}} how
 */
export async function readChart(session, lines, records, { purpose = "PATRQT", told, progress = () => {} }) {
  if (!records.length) return;
  const wanted = new Set(records);
  // A record of several classes is opened by name alone.
  const [plain, several] = [false, true].map((isOfSeveral) =>
    lines.filter((one) => wanted.has(one.record) && one.also.length > 0 === isOfSeveral));
  const places = [...Map.groupBy(plain, (one) => one.compartment)]
    .sort(([, some], [, others]) => some.length - others.length); // the newest of the last one come first
  const asked = places.length && await request(session, { compartments: places.map(([compartment]) => compartment) }, purpose);
  // A custodian releases a segment only as a whole, so each of its records counts as being at the segment's start.
  const [segmentIds, placeById] = [segmentIdsOf(lines), new Map(lines.map(({ record, place }) => [record, place]))];
  const all = places.flatMap(([, some], verdict) =>
    some.map(({ record, place, segment }) => ({ record, verdict, place: verdict * PLACES + (placeById.get(segment) ?? place) })))
    .sort((one, other) => one.place - other.place);
  const [counts, byName] = [new Map(), several.map((one) => one.record)];
  const firstAnswer = Promise.withResolvers();
  const count = (part, some) => {
    firstAnswer.resolve(null);
    counts.set(part, some);
    progress([...counts.values()].reduce((sum, one) => sum + one, 0));
  };

  async function readPart({ part, to }, earlier = Promise.resolve()) {
    const verdicts = asked.decision.verdicts.map((one, verdict) =>
      ({ ...one, records: part.filter((each) => each.verdict === verdict).map((each) => each.record) }));
    const bounded = { ...asked, decision: { ...asked.decision, verdicts }, from: part[0].place, to, segmentIds };
    const found = await fetchRecords(session, bounded, (some) => count(part, some)).catch((refusal) => {
      if (!BY_NAME.has(refusal.code)) throw refusal;
      return { opened: [], withheld: part.map(({ record }) => ({ record, refusal })) };
    });
    const isNamed = ({ record, refusal }) => BY_NAME.has(refusal.code) && verdicts.some((one) => one.allow && one.records.includes(record));
    byName.push(...found.withheld.filter(isNamed).map((one) => one.record));
    await earlier;
    await told({ opened: found.opened, withheld: found.withheld.filter((one) => !isNamed(one)) });
  }

  const parts = [];
  for (let end = all.length; end > 0;) {
    let begin = end;
    for (let room = parts.length || all.length <= SHORT_CHART_RECORDS ? PAGE_RECORDS : NEWEST; begin > 0 && (room > 0 || all[begin - 1].place === all[begin].place); begin--) {
      room -= parts.length && segmentIds.has(all[begin - 1].record) ? SEGMENT_RECORD_WEIGHT : 1;
    }
    parts.push({ part: all.slice(begin, end), to: all[end]?.place ?? Infinity });
    end = begin;
  }
  // Custodians prepare the older records while this device decrypts the newest, which are still handed over first.
  const newest = parts.length ? readPart(parts.shift()) : Promise.resolve();
  await Promise.race([newest, firstAnswer.promise]);
  const reader = async () => {
    for (let part = parts.shift(); part; part = parts.shift()) await readPart(part, newest);
  };
  await Promise.all([newest, ...Array.from({ length: PAGES_AT_ONCE }, reader)]);
  for await (const part of read(session, byName, purpose, { progress: (some) => count(byName, some) })) await told(part);
}
