// Plans to withhold the stay of each chart on standard input, and then to share one of its records again.
import { readFileSync } from "node:fs";
import type { Line } from "../../web/client/chart.js";
import { ChartLinks, type Header, linksOf } from "../../web/client/record-links.ts";
import { loadSodium } from "../../web/client/sodium.js";
import { packed, selectedBy } from "../../web/portal/withholding/conditions.ts";
import { planSharing, planStay } from "../../web/portal/withholding/plans.ts";
import { READ_TYPES, recordsOfStay, stayOf } from "../../web/portal/withholding/stays.ts";

function outcomeOf(lines: (Line & { header: Header; text: string })[]) {
  const chart = new ChartLinks(lines);
  for (const { record, header, text } of lines) chart.add(record, linksOf(header, text));
  const resources = new Map(lines.filter(({ header }) => READ_TYPES.includes(header.resource_type)).map(({ record, text }) => [record, JSON.parse(text)]));
  const memberIds = recordsOfStay(stayOf(chart, lines[0].record, resources.get(lines[0].record)), chart, resources);
  const plan = planStay(chart, memberIds, resources, true);
  const { denials } = packed(new Map(), plan.conditions, 0);
  const withheldIds = selectedBy(chart, denials.flat()).sort();
  const sharing = planSharing(chart, withheldIds.slice(-1), new Map([["denial", denials.flat()]]));
  return { members: memberIds.sort(), kept: plan.kept.sort(), withheld: withheldIds, shared: sharing.changed.sort(), remaining: selectedBy(chart, sharing.conditions).sort() };
}

await loadSodium();
console.log(JSON.stringify(JSON.parse(readFileSync(0, "utf8")).map(outcomeOf)));
