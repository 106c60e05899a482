// Finds the name of a person whose chart the user may read, so that the switcher can show it before the chart is opened.

import { chartOf, standing } from "../../client/chart.js";
import type { Relation } from "../../client/family.ts";
import { read } from "../../client/reading.js";
import type { Session } from "../../client/session.js";
import { personName } from "../../clinical/index.ts";
import { learnPersonName } from "../parts/people.ts";
import { readableCategories } from "../records/permission.ts";

/** A chart usually begins with its Patient resource, so the oldest records are enough. */
const OLDEST_RECORDS = 4;

/** Reads the oldest general records, and stores the name in them. The patient's access log shows this read. */
export async function learnNameFromChart(session: Session, { patient }: Relation): Promise<void> {
  const [lines, { categories }] = await Promise.all([chartOf(session, patient), readableCategories(session, patient)]);
  const general = Object.fromEntries(Object.entries(categories).filter(([, category]) => category === "general"));
  const confirmed = new Set(lines.filter((line) => line.part === 0).map((line) => line.record));
  const oldest = standing(lines, general).filter((record) => confirmed.has(record)).slice(-OLDEST_RECORDS);
  for await (const { opened } of read(session, oldest)) {
    const found = opened.find(({ header }: { header: { resource_type: string } }) => header.resource_type === "Patient");
    if (found) await learnPersonName(session, patient, personName(JSON.parse(new TextDecoder().decode(found.payload))));
  }
}
