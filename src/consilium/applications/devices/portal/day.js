// A day of readings, as the chart has it (applications/devices/chart.py): what was measured when, what is missing, and what an
// institution wrote about it.

const LOINC = "http://loinc.org";
const PRESSURES = new Set(["8480-6", "8462-4"]);
/** By their states: what counts nowhere. */
const VOID = new Set(["cancelled", "entered-in-error", "registered"]);
/** So many intervals may pass before something is missing, as in series.py. */
const GAP_INTERVALS = 3;
const TARGETS = { "mg/dL": [70, 180], "mmol/L": [3.9, 10] };
const GLUCOSE = new Set(["2339-0", "15074-8"]);
const SAMPLES_MAX = 100_000;

/**
 * @typedef {{ms: number, value: number, comparator?: string, isLate: boolean}} Point
 * @typedef {{key: string, code: any}} Concept `key` identifies the CodeableConcept `code`
 * @typedef {{concept: Concept, points: Point[]}} Series
 * @typedef {{key: string, isPressure: boolean, unit: string, series: Series[], gaps: [number, number][], target: number[] | null}} Measured
 *   what is drawn together, in one unit
 * @typedef {{date: string, measured: Measured[], offsets: [number, number][], told: string[]}} Day `offsets`: from when on the clock stood
 *   so many minutes ahead of UTC
 */

/** The day that a record has, or null where it is another one. @param {Uint8Array} payload @returns {Day | null} */
export function dayOf(payload) {
  const all = (JSON.parse(new TextDecoder().decode(payload)).entry ?? []).map((one) => one?.resource ?? {});
  const page = all.find((one) => one.resourceType === "Composition");
  const [date] = /\d{4}-\d\d-\d\d$/.exec(page?.title ?? "") ?? [];
  if (page?.type?.text !== "Readings at home" || !date) return null;
  const observations = all.filter((one) => one.resourceType === "Observation" && !VOID.has(one.status));
  /** @type {Map<string, Measured>} */
  const found = new Map();
  for (const one of observations) {
    const isLate = Boolean(one.issued);
    for (const { code, unit, points } of valuesOf(one)) {
      const named = conceptOf(code);
      const isPressure = PRESSURES.has(named.key);
      const key = `${isPressure ? "pressure" : named.key} ${unit}`;
      const together = found.get(key) ?? { key, isPressure, unit, series: [], gaps: [], target: GLUCOSE.has(named.key) ? TARGETS[unit] ?? null : null };
      found.set(key, together);
      let series = together.series.find((each) => each.concept.key === named.key);
      if (!series) together.series.push((series = { concept: named, points: [] }));
      series.points.push(...points.map(([ms, value, comparator]) => ({ ms, value, ...(comparator && { comparator }), isLate })));
    }
  }
  const missing = observations.filter((one) => one.code?.text === "Readings that never came").map((one) => periodOf(one));
  for (const one of found.values()) {
    for (const { points } of one.series) points.sort((a, b) => a.ms - b.ms);
    one.series.sort((a, b) => b.points[0].value - a.points[0].value);
    one.gaps = gapsOf(one.series[0].points, /** @type {[number, number][]} */ (missing));
  }
  const told = page.section?.[0]?.text?.div ?? "";
  return { date, measured: [...found.values()], offsets: offsetsOf(observations), told: linesOf(told) };
}

/** @returns {Concept} */
function conceptOf(code) {
  const codings = Array.isArray(code?.coding) ? code.coding : [];
  return { key: String((codings.find((one) => one?.system === LOINC) ?? codings[0])?.code ?? code?.text ?? ""), code };
}

const periodOf = ({ effectivePeriod }) => [Date.parse(effectivePeriod.start), Date.parse(effectivePeriod.end)];

/** @returns {{code: any, unit: string, points: any[][]}[]} */
function valuesOf(one) {
  const start = Date.parse(one.effectiveDateTime ?? one.effectivePeriod?.start ?? one.issued);
  if (one.valueSampledData) {
    const { origin, period, factor = 1, data } = one.valueSampledData;
    const samples = data.split(" ", SAMPLES_MAX).map((text, at) => [start + at * period, origin.value + factor * Number(text)]);
    return [{ code: one.code, unit: unitOf(origin), points: samples.filter(([, value]) => Number.isFinite(value)) }];
  }
  return [one, ...(one.component ?? [])].filter((part) => typeof part.valueQuantity?.value === "number")
    .map(({ code, valueQuantity }) => ({ code, unit: unitOf(valueQuantity), points: [[start, valueQuantity.value, valueQuantity.comparator]] }));
}

const unitOf = ({ code, unit }) => code ?? unit ?? "";

/** Where nothing was measured. @param {Point[]} points in their order @param {[number, number][]} known readings that never came */
function gapsOf(points, known) {
  const between = points.slice(1).map(({ ms }, at) => /** @type {[number, number]} */ ([points[at].ms, ms]));
  const apart = between.map(([from, until]) => until - from).filter(Boolean).sort((a, b) => a - b);
  const limit = GAP_INTERVALS * (apart[apart.length >> 1] ?? Infinity);
  // What is known to be missing breaks the line of its own device alone.
  const isMissing = ([from, until]) => until - from > limit || known.some(([since, to]) => since === from && to === until);
  return between.filter(isMissing);
}

// The patient's clock, by how times are written: it changes twice a year.
function offsetsOf(observations) {
  const said = observations.flatMap((one) => [one.effectiveDateTime, one.effectivePeriod?.start, one.effectivePeriod?.end]).filter(Boolean);
  const found = said.map((text) => {
    const [, sign, hours, minutes] = /([+-])(\d\d):(\d\d)$/.exec(text) ?? ["", "+", "0", "0"];
    return /** @type {[number, number]} */ ([Date.parse(text), (sign === "-" ? -1 : 1) * (60 * Number(hours) + Number(minutes))]);
  }).sort(([a], [b]) => a - b);
  return found.filter(([, offset], at) => !at || found[at - 1][1] !== offset);
}

/** What a clock showed where the patient was: "08:05". @param {Day["offsets"]} offsets @param {number} ms */
export function clockOf(offsets, ms) {
  // A browser at the same place knows to the minute when clocks change.
  const isHere = offsets.every(([since, offset]) => -new Date(since).getTimezoneOffset() === offset);
  const [, offset] = offsets.findLast(([since]) => since <= ms) ?? offsets[0] ?? [0, 0];
  return new Date(ms + (isHere ? -new Date(ms).getTimezoneOffset() : offset) * 60_000).toISOString().slice(11, 16);
}

const linesOf = (div) => [...div.matchAll(/<li>(.*?)<\/li>/gs)].map(([, line]) =>
  line.replaceAll("&lt;", "<").replaceAll("&gt;", ">").replaceAll("&amp;", "&"));
