// The lines of the access log as people count them: a request is one, however many kinds of records it was about.

/**
 * @typedef {{kind: "read" | "refused" | "unread" | "looked" | "barred" | "opened" | "hidden", who: string | null,
 *   institution: string | null, second: string | null, timeMs: number, purpose: string | null, basis: string | null,
 *   ground: string | null, records: number, compartments: string[], automated: boolean, numbers: number[]}} Access
 *   "looked" at this log, or was "barred" from it; "unread" was allowed and has received nothing so far
 */

const EMPTY = { who: null, institution: null, second: null, timeMs: 0, purpose: null, basis: null, ground: null, records: 0,
  compartments: [], automated: false, numbers: [] };

/** Newest first. @param {any[]} lines as `accessLog` returns them @returns {Access[]} */
export function accesses(lines) {
  /** @type {Map<string, Access>} */
  const found = new Map();
  for (const line of lines) {
    const key = line.type === "Decided" ? `${line.transaction}/${line.operation}/${line.allow}/${line.basis}/${line.ground}` : String(line.number);
    const known = found.get(key);
    const one = accessOf(line);
    found.set(key, known ? joined(known, one) : one);
  }
  return [...found.values()].reverse();
}

/** @returns {Access} */
function accessOf(line) {
  const { number, timeMs, reader: who, institution, basis } = line;
  const common = { ...EMPTY, timeMs, who, institution, basis, numbers: [number] };
  if (line.type === "Consulted") return { ...common, kind: line.allow ? "looked" : "barred" };
  if (line.type === "Opened") {
    return { ...common, kind: "opened", who: line.opener, second: line.second, timeMs: line.opened_ms, basis: "break-glass", ground: line.glass };
  }
  if (line.type !== "Decided") return { ...common, who: null, kind: "hidden" };
  // Each custodian says how many it handed out; together they open the same records.
  const records = Math.max(0, ...Object.values(line.released).map((one) => one.records));
  const { purpose, ground, automated, compartment, also } = line;
  return { ...common, kind: !line.allow ? "refused" : records ? "read" : "unread", purpose, ground, automated, records,
    compartments: [compartment, ...also].filter(Boolean) };
}

function joined(one, other) {
  const records = one.records + other.records;
  return { ...one, records, kind: records ? "read" : one.kind, numbers: [...one.numbers, ...other.numbers],
    compartments: [...new Set([...one.compartments, ...other.compartments])] };
}

/** Requests that follow each other so closely are one visit: a chart is read in parts. */
const VISIT_MS = 10 * 60 * 1000;

/** When somebody began to read, newest first. @param {Access[]} all newest first @param {string} who @returns {number[]} */
export function visits(all, who) {
  const times = all.filter((one) => one.who === who && ["read", "unread"].includes(one.kind)).map((one) => one.timeMs);
  return times.filter((ms, i) => i === times.length - 1 || ms - times[i + 1] > VISIT_MS);
}
