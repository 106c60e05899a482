// Finds the family of each case on standard input, and what its actions take.
import { readFileSync } from "node:fs";
import type { Line } from "../../web/client/chart.js";
import { type Action, Family, PARTS_BY_ACTION } from "../../web/client/record-family.ts";
import { ChartLinks, type Header, linksOf } from "../../web/client/record-links.ts";
import { loadSodium } from "../../web/client/sodium.js";

type Case = { lines: (Line & { header: Header | false; text: string })[]; named: string[]; actions: Action[] };

function outcomeOf({ lines, named, actions }: Case) {
  const chart = new ChartLinks(lines, "patient");
  for (const { record, header, text } of lines) if (header) chart.add(record, linksOf(header, text));
  const family = new Family(chart, named);
  const { versions, results, files, content, originals, isComplete } = family;
  return { versions, results, files, content, originals, isComplete, ...Object.fromEntries(actions.map((action) => [action, family.select(action)])) };
}

await loadSodium();
const cases: Record<string, Case> = JSON.parse(readFileSync(0, "utf8"));
const outcomes = Object.fromEntries(Object.entries(cases).map(([name, vector]) => [name, outcomeOf(vector)]));
console.log(JSON.stringify({ outcomes, table: PARTS_BY_ACTION }));
