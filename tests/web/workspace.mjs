// Prints what the staff's summary and flowsheet show for a chart. Standard input has its records and the reader's last visit.
import { readFileSync } from "node:fs";
import { buildFlowsheet, rowRange } from "../../web/clinical/flowsheet.ts";
import { buildChart, parseFhir } from "../../web/clinical/index.ts";
import { chartEvents, latestPeriod } from "../../web/clinical/news.ts";
import { withOutsideRecords } from "../../web/clinical/outside-records.ts";
import { cutResults, leadingPoint, levelOf, rankMedicines, rankProblems, recentChanges } from "../../web/clinical/ranking.ts";

const { records, nowMs, lastVisitMs } = parseFhir(readFileSync(0, "utf8"));
const options = { locale: "en-GB", timeZone: "UTC", nowMs };
const ownChart = buildChart(records, options);
const chart = withOutsideRecords(ownChart, options);
const { shown, omitted } = cutResults(chart.flowsheet, 3);
const { columns, panels } = buildFlowsheet(chart, chart.flowsheet, -Infinity, false);
const lines = ({ current, past }) => [current, past].map((items) => items.map(({ title, value, sources }) => [title, value, sources.toSorted()]));

console.log(JSON.stringify({
  results: shown.map((test) => `${test.title} ${leadingPoint(test).amount}`),
  omittedCount: omitted.length,
  rows: panels.flatMap(([, tests]) => tests).map(({ key, unit }) => [unit, ...columns.map(({ points }) => points.get(key)?.amount ?? "")]),
  problems: rankProblems(chart.problems.current).map(({ title }) => title),
  pastProblems: chart.problems.past.filter(({ isDenial }) => !isDenial).map(({ title }) => title),
  stoppable: [...chart.medications.current, ...chart.medications.past].filter(({ isOnlyUnconfirmed }) => isOnlyUnconfirmed).map(({ title }) => title),
  levels: chart.flowsheet.map((test) => levelOf(leadingPoint(test))),
  ranges: chart.flowsheet.map((test) => rowRange(test, String)),
  medicines: rankMedicines(chart.medications.current, recentChanges(ownChart, options, lastVisitMs), nowMs).map(({ item, state }) => [item.title, state]),
  events: chartEvents(chart, lastVisitMs ? ({ record }) => record.recordedMs > lastVisitMs : latestPeriod(chart, nowMs))
    .map(({ kind, titles, values }) => [kind, ...titles, ...values.map(({ point }) => point.readable)]),
  allergyLines: lines(chart.allergies),
  medicineLines: lines(chart.medications),
}));
