// What was measured again and again, as series that can be drawn: one for each thing, in one unit.

const POINTS_MIN = 2;
const GLUCOSE_MG = 18.016; // in a mmol

/** Of units that tell the same in other numbers: how many of the first are one of them. */
const ALIKE = [
  { kg: 1, g: 0.001, gram: 0.001, "[lb_av]": 0.45359237, lb: 0.45359237, lbs: 0.45359237 },
  { cm: 1, m: 100, mm: 0.1, "[in_i]": 2.54, in: 2.54 },
  { "mm[Hg]": 1, mmHg: 1, "mm Hg": 1, kPa: 7.50062 },
];
const FAHRENHEIT = new Set(["[degF]", "°F"]);

/** One thing under several codes: [what it is drawn as, its codes]. Those that most people look for come first. */
const THINGS = /** @type {const} */ ([
  ["weight", ["29463-7", "3141-9", "3142-7", "8335-2"]],
  ["pressure", ["8480-6", "8462-4"]],
  ["glucose", ["2339-0", "2345-7", "1558-6", "15074-8", "14749-6", "14771-0", "41653-7", "41604-0", "2340-8"]],
]);
const GLUCOSE = new Set(THINGS[2][1]);

function convert(value, from, to, code) {
  if (from === to) return value;
  const table = ALIKE.find((one) => from in one && to in one);
  if (table) return (value * table[from]) / table[to];
  if (FAHRENHEIT.has(from) && (to === "Cel" || to === "°C")) return ((value - 32) * 5) / 9;
  if (FAHRENHEIT.has(to) && (from === "Cel" || from === "°C")) return (value * 9) / 5 + 32;
  const [mass, moles] = [from, to].map((one) => one.toLowerCase());
  if (GLUCOSE.has(code) && mass === "mg/dl" && moles === "mmol/l") return value / GLUCOSE_MG;
  if (GLUCOSE.has(code) && mass === "mmol/l" && moles === "mg/dl") return value * GLUCOSE_MG;
  return null;
}

/**
 * @typedef {{key: string, concept: import("./records-facts.js").Concept, unit: string, code: string, points: {ms: number, date: string, value: number | null,
 *   quantity: import("./records-facts.js").Quantity}[]}} Series
 *   `unit` is that of the newest value; values that cannot be told in it are series of their own
 * @param {import("./records-facts.js").Facts[]} all @returns {{name: string, series: Series[]}[]} drawn together, the usual first
 */
export function seriesOf(all) {
  /** @type {Map<string, Series[]>} */
  const found = new Map();
  const dated = all.filter((one) => one.date.length >= 10 && one.numbers.length).sort((one, other) => Date.parse(other.date) - Date.parse(one.date));
  for (const { date, numbers } of dated) {
    for (const { concept, quantity } of numbers) {
      const name = thingOf(concept);
      const key = name === "pressure" ? concept.key : name;
      const those = found.get(key) ?? [];
      found.set(key, those);
      let series = those.find((one) => convert(quantity.value, quantity.code, one.code, concept.key) !== null);
      if (!series) those.push((series = { key, concept, unit: quantity.unit, code: quantity.code, points: [] }));
      // A result such as "more than 50" has no place on the axis, but it belongs in the table.
      const value = quantity.below ? null : convert(quantity.value, quantity.code, series.code, concept.key);
      series.points.push({ ms: Date.parse(date), date, quantity, value });
    }
  }
  const drawn = [...found.values()].flat().filter((one) => one.points.filter(({ value }) => value !== null).length >= POINTS_MIN);
  for (const one of drawn) one.points.reverse();
  const together = [...Map.groupBy(drawn, (one) => `${thingOf(one.concept)} ${one.code}`)].map(([, series]) => ({ name: thingOf(series[0].concept), series }));
  const place = ({ name }) => THINGS.findIndex(([known]) => known === name) >>> 0; // -1 comes last
  return together.sort((one, other) => place(one) - place(other) || other.series[0].points.length - one.series[0].points.length);
}

const thingOf = ({ key, name }) => THINGS.find(([, codes]) => codes.some((one) => one === key))?.[0] ?? (key || name);
