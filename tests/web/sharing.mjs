// What the portal says of consents and accesses: [language, act, ...arguments] of each case on standard input, the answers as
// JSON on standard output.
import { readFileSync } from "node:fs";

// Where the page notes its language, and what its reader speaks.
Object.assign(globalThis, { document: { documentElement: {} } });
Object.defineProperty(globalThis, "navigator", { value: { languages: ["en-GB", "de-DE"] } });
const portal = (name) => import(new URL(`../../web/portal/${name}.js`, import.meta.url));
const { setLanguage, t } = await portal("parts/language");
const { PARENT } = await portal("parts/purposes");
const { basisOf, changesFor } = await portal("pages/sharing-rules");
const { changeTexts, consentText } = await portal("pages/sharing-words");
const { accesses, visits } = await portal("pages/access-lines");
const { automationKey, careTexts, openings, recordCount, refusalKey } = await import(new URL("../../web/portal/pages/access-openings.ts", import.meta.url));
const { noticesOf } = await import(new URL("../../web/portal/patient/notices.ts", import.meta.url));
const { summariseErasure } = await import(new URL("../../web/portal/pages/erasure-summary.ts", import.meta.url));
const { arrange } = await import(new URL("../../web/portal/patient/navigation.ts", import.meta.url));

const acts = {
  parents: () => PARENT,
  consent(consent, facts, who) {
    const { key, ...values } = consentText(consent, facts);
    return t(key, { who, ...values });
  },
  basis: basisOf,
  changes: (before, after, parties, purposes) => changeTexts(changesFor(before, { ...before, ...after }, parties, purposes), before).map((one) => one.text),
  visits,
  openings: (lines, readings, reads) => openings(accesses(lines), readings, reads).map((opening) =>
    [opening.kind, recordCount(opening), Object.values(opening.roles), opening.refusedCompartments.length > 0, opening.count]),
  openingNotes: (lines, readings) => openings(accesses(lines), readings, []).map((opening) => [automationKey(opening), refusalKey(opening)]),
  care: (reads) => openings([], [], reads).map(careTexts),
  notices: (...given) => noticesOf(...given).map(({ key, link }) => [key, link.text]),
  urgency: (...given) => noticesOf(...given).map(({ key, isUrgent }) => [key, isUrgent]),
  erasure: (erasure, holds, answers) => summariseErasure(erasure, new Map(Object.entries(holds)), answers),
  groupedNotices: (...given) => noticesOf(...given).map(({ key, who, deliveries = [] }) => [key, who, deliveries.map(({ bundle }) => bundle)]),
  menu: (pages) => arrange(pages).map(({ name, group, parent }) => [name, group ?? null, parent ?? null]),
  accesses: (lines) => accesses(lines).map(({ kind, records, numbers }) => [kind, records, numbers]),
};

const answers = JSON.parse(readFileSync(0, "utf8")).map(([language, act, ...given]) => {
  setLanguage(language);
  return acts[act](...given);
});
console.log(JSON.stringify(answers));
