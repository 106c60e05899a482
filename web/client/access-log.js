// Who asked for a patient's records, who was let, and who handed them out: every line, and the proof that none is missing
// (docs/concepts/accounting.md). To look is a line too.

import { compare, fromHex, toHex } from "../msgpack.js";
import { fromBase64 } from "./base64.js";
import { decode } from "./codec.js";
import { tagged } from "./hash.js";
import { require } from "./refused.js";

const LINES_PER_CALL = 1000;

/**
 * The access log, oldest line first. Refuses with `accounting.broken` where a node left out or changed a line. A line's
 * `type` says what it is: "Decided" on a request, with what was `released` on it so far; "Consulted", who looked at this
 * log; "Opened", an emergency summary. One that only its patient may see has its `digest` alone.
 * @param {import("./session.js").Session} session
 * @returns {Promise<{lines: any[], count: number, timeMs: number, height: number, rows: any[], consultation: string}>} complete as of block
 *   `height`, at time `timeMs`. `rows` are the entries as the node encodes them, and `consultation` is the request's transaction.
 */
export async function accessLog(session, patient = session.identity) {
  const { id, results: [consulted] } = await session.act("disclosure.consult", { patient, credential: null });
  require(consulted.allow, "accounting.denied", `transaction ${id}`);
  const digest = tagged("consilium/accounting-request/1", fromHex(session.chainId), fromHex(id), [0, 0]);
  const asked = { transaction: id, operation: 0, signature: toHex(session.wallet.sign(digest)), limit: LINES_PER_CALL };
  // First the head, then the lines: what is entered meanwhile is beyond the head.
  const { value: head, timeMs, height } = await session.stateAt("accounting", patient);
  const rows = [];
  for (let [after, more] = [undefined, true]; more && rows.length < head.lines; ) {
    const page = await session.rpc.call("accounting.list", { ...asked, ...(after && { after }) });
    require(page.rows.length || !page.more || page.next !== after, "accounting.broken", "the node goes round in circles");
    rows.push(...page.rows);
    [after, more] = [page.next, page.more];
  }
  return { lines: checkedLines(rows.slice(0, head.lines), head, patient), count: head.lines, timeMs, height, rows: rows.slice(0, head.lines),
    consultation: id };
}

/**
 * The lines, each with what was released on it, if they are all that lead to the ledger's `head`. Refuses with `accounting.broken`.
 * @param {{number: number, digest: string, line: string | null}[]} rows @param {{lines: number, head: string}} head @param {string} patient
 * @returns {any[]}
 */
export const checkedLines = (rows, head, patient) => joined(verified(rows, head, patient));

function verified(rows, head, patient) {
  /** @type {Uint8Array} */
  let running = new Uint8Array(32);
  const lines = rows.map((row, i) => {
    const number = i + 1;
    require(row.number === number, "accounting.broken", `line ${number} is missing`);
    running = tagged("consilium/accounting-link/1", running, fromHex(row.digest));
    if (row.line === null) return { number, digest: row.digest };
    const raw = fromBase64(row.line);
    const own = toHex(tagged("consilium/accounting-line/1", raw)) === row.digest;
    const line = own && decode("Line", raw);
    require(own && line.patient === patient && line.number === number, "accounting.broken", `line ${number} is not what it says`);
    const { content, transaction, operation, time_ms: timeMs } = line;
    return { number, transaction, operation, timeMs, ...content };
  });
  require(lines.length === head.lines, "accounting.broken", `${lines.length} of ${head.lines} lines`);
  require(compare(running, fromHex(head.head)) === 0, "accounting.broken", "the lines do not lead to the head");
  return lines;
}

// With what custodians released beside the decision that they obeyed: the last word of each counts.
function joined(lines) {
  const decided = new Map();
  for (const line of lines) {
    if (line.type === "Decided") decided.set(`${line.transaction}/${line.operation}/${line.verdict}`, { ...line, released: {} });
    if (line.type !== "Released") continue;
    const of = decided.get(`${line.request}/${line.request_operation}/${line.verdict}`);
    if (of) of.released[line.custodian] = { records: line.records, releasedMs: line.released_ms };
  }
  return lines.filter((line) => line.type !== "Released").map((line) =>
    decided.get(`${line.transaction}/${line.operation}/${line.verdict}`) ?? line);
}
