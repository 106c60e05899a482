// Builds the patient banner from the records of all sources.

import { isBefore } from "./calendar.ts";
import { nameText, qualified, rankNames, type Formats } from "./datatypes.ts";
import type { Described } from "./describe.ts";
import { isDirective } from "./directives.ts";
import { distinct, fold, groupBy, join, list, text, type Json } from "./elements.ts";
import { patientIdentifiers } from "./identifiers.ts";
import { absenceScope, dateOf, groupByIdentity, hasCode, lineOf, newestFirst, saysNothing } from "./reconcile.ts";
import { TIMING } from "./texts/phrases.ts";
import type { Context } from "./titles.ts";
import type { Banner, ChartRecord, ClinicalDate, ListItem, ReaderInstitution, Warning } from "./types.ts";

export const BANNER_TYPES = ["Patient", "Flag", "Device", "DeviceUseStatement"];
const MONTHS_SHOWN_MAX = 23;

/** Returns the age in days, months or years. If the date of birth is partial, the age can be a range. */
function ageText({ language, calendar }: Formats, birth: ClinicalDate): string {
  const [year, month, day] = calendar.today.split("-").map(Number);
  const monthsSince = (iso: string) => {
    const [birthYear, birthMonth, birthDay] = iso.slice(0, 10).split("-").map(Number);
    return (year - birthYear) * 12 + month - birthMonth - (day < birthDay ? 1 : 0);
  };
  const [least, most] = ["0000-12-31", "0000-01-01"].map((padding) => monthsSince(birth.iso + padding.slice(birth.iso.length)));
  const amount = (low: number, high: number, unit: string) => {
    const end = `${high} ${language.word(TIMING, `${high === 1 ? "one" : "many"}.${unit}`)}`;
    return low === high ? end : language.phrase("range", { low: String(low), high: end });
  };
  if (most < 0) return "";
  if (most > MONTHS_SHOWN_MAX) return amount(Math.floor(least / 12), Math.floor(most / 12), "a");
  if (most > 0 || birth.iso.length < 10) return amount(Math.max(least, 0), most, "mo");
  const days = Math.round((Date.parse(calendar.today) - Date.parse(birth.iso.slice(0, 10))) / 86_400_000);
  return amount(days, days, "d");
}

/** Merges the confirmed records, and lists the unconfirmed ones after them. */
function linesOf<R extends ChartRecord>(items: Described<R>[]): ListItem<R>[] {
  return [
    ...groupByIdentity(items.filter(({ entry }) => entry.confirmed)).map((group) => lineOf(group)),
    ...items.filter(({ entry }) => !entry.confirmed).map((item) => lineOf([item])),
  ];
}

const isInForce = (item: Described) => !item.standing.ended && !hasCode(item, "inactive", "completed", "stopped", "rejected", "revoked", "draft", "proposed",
  "cancelled", "resolved", "refuted");

/** Returns one line for each distinct decision. A banner may show only titles, so each title includes its negation or value. */
function directiveLines<R extends ChartRecord>({ language }: Formats, valid: Described<R>[]): ListItem<R>[] {
  const inForce = valid.filter((item) => isDirective(item.resource) && isInForce(item));
  const lines = inForce.map((item) => {
    const { entry } = item;
    const title = join([entry.negated ? language.phrase("warning.doNotPerform") : "", entry.title, fold(entry.value) === fold(entry.title) ? "" : entry.value], ": ");
    return { item, title };
  });
  // A confirmed observation of the resuscitation status replaces the earlier observations with the same code.
  const observations = inForce.filter(({ entry }) => entry.type === "Observation" && entry.confirmed && entry.value);
  const replaced = groupByIdentity(observations).flatMap((group) => group.filter((item) => isBefore(dateOf(item), dateOf(group[0]))));
  return [...groupBy(lines.filter(({ item }) => !replaced.includes(item)), ({ item, title }) => `${item.entry.confirmed} ${fold(title)}`).values()]
    .map((same) => ({ ...lineOf(same.map(({ item }) => item)), title: same[0].title, value: "" }));
}

function devicesInUse<R extends ChartRecord>({ references }: Context, valid: Described<R>[]): Described<R>[] {
  const statements = valid.filter(({ entry }) => entry.type === "DeviceUseStatement");
  // A confirmed statement says whether its device is still in use. A Device without a patient is equipment, such as an analyser.
  const stated = new Set(statements.filter(({ entry }) => entry.confirmed).map(({ entry, resource }) => references.resolve(entry.record, resource.device)?.resource));
  const devices = valid.filter(({ entry, resource }) => entry.type === "Device" && resource.patient && !stated.has(resource));
  return [...statements, ...devices].filter((item) => isInForce(item) && !absenceScope(item) && !saysNothing(item));
}

export function buildBanner<R extends ChartRecord>(context: Context, all: Described<R>[], reader?: ReaderInstitution): Banner<R> {
  const { language, calendar } = context;
  const valid = all.filter(({ entry }) => !entry.voided).sort(newestFirst);
  const records = valid.filter(({ entry }) => entry.type === "Patient").sort((a, b) => Number(hasCode(a, "inactive")) - Number(hasCode(b, "inactive")));
  const confirmed = records.filter(({ entry }) => entry.confirmed);
  const used = confirmed.length ? confirmed : records;
  const patients = used.map(({ resource }) => resource);
  const warnings = used.flatMap(({ entry }) => entry.warnings.filter(({ code }) => code === "modifier" || code === "unconfirmed"));
  const conflict = (message: string, code: Warning["code"] = "contradiction") => warnings.push({ code, severity: "warning", text: message });
  const dates = (name: string) => patients.map((patient) => calendar.date(patient[name])).filter((date) => date !== null).sort((a, b) => b.iso.length - a.iso.length);
  const differ = (values: ClinicalDate[]) => values.some((date) => isBefore(date, values[0]) || isBefore(values[0], date));
  const hasDied = (patient: Json) => patient.deceasedBoolean === true || Boolean(patient.deceasedDateTime);

  const names = rankNames(patients.flatMap((patient) => list(patient.name)), calendar.nowMs);
  const [[name] = [""], ...others] = groupBy(names, nameText);
  const [family, given] = [list(names[0]?.family), [...list(names[0]?.given), ...list(names[0]?.suffix)]].map((parts) => parts.map(text).join(" ").trim());
  const [births, deaths] = [dates("birthDate"), dates("deceasedDateTime")];
  const sexes = distinct(patients.map(({ gender }) => text(gender))).sort((a, b) => Number(a === "unknown") - Number(b === "unknown"));
  const isDeceased = patients.some(hasDied);
  if (differ(births)) conflict(language.phrase("conflict.birthDate", { values: join(distinct(births.map(({ day }) => day))) }));
  if (sexes.filter((sex) => sex !== "unknown").length > 1) conflict(language.phrase("conflict.sex", { values: join(sexes.map((sex) => language.code(sex))) }));
  if (differ(deaths) || (isDeceased && patients[0].deceasedBoolean === false)) conflict(language.phrase("conflict.death"));
  if (!isDeceased && records.some(({ resource }) => hasDied(resource))) conflict(language.phrase("unconfirmedDeath"), "unconfirmed");

  return {
    name,
    listedName: family && list(names[0].given).length ? `${family.toUpperCase()}, ${given}` : name,
    otherNames: others.map(([other, [{ use }]]) => qualified(other, language.code(text(use)))),
    birthDate: births[0] ?? null,
    age: births[0] && !isDeceased ? ageText(context, births[0]) : "",
    sex: language.code(sexes[0] ?? ""),
    identifiers: patientIdentifiers(context, used, reader),
    deceased: deaths[0] ? language.phrase("died", { date: deaths[0].day }) : isDeceased ? language.phrase("deceased") : "",
    warnings: [...groupBy(warnings, (warning) => warning.text).values()].map(([first]) => first),
    flags: [...linesOf(valid.filter((item) => item.entry.type === "Flag" && isInForce(item))), ...directiveLines(context, valid)],
    devices: linesOf(devicesInUse(context, valid)),
  };
}
