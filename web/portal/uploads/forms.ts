// The fields for each kind of patient-supplied record, and the summary that the patient checks.

import { html } from "lit";
import { formatDate, isoDay } from "../parts/columns.ts";
import type { Field, FormValues } from "../parts/form.ts";
import { moment } from "../parts/language.js";
import { bullets } from "../parts/summary.ts";
import { cardLines } from "./card-lines.ts";
import type { Draft } from "./draft.ts";
import type { HealthCard } from "./health-card.ts";
import { MEASUREMENTS, unitOf } from "./measurements.ts";
import { decimal, measuredAt } from "./resources.ts";
import { t } from "./texts.ts";

export const FILE_BYTES_MAX = 10_000_000;
const TITLE_CHARS_MAX = 120;
const NOTE_CHARS_MAX = 10_000;
const CLOCK_TOLERANCE_MS = 5 * 60_000;

/** `initial` fills the fields, and must not change while the patient types. `draft` decides which fields there are. */
export function fieldsOf(draft: Draft, initial: Draft["values"]): Field[] {
  const title: Field = { name: "title", label: t("uploads.field.title"), hint: t(`uploads.${draft.kind}.example`), value: initial.title, maxLength: TITLE_CHARS_MAX };
  if (draft.kind === "note") return [title, { name: "text", type: "textarea", label: t("uploads.field.text"), value: initial.text, maxLength: NOTE_CHARS_MAX }];
  if (draft.kind === "measurement") return measurementFields(draft.values, initial);
  if (draft.kind === "card") {
    return [{ name: "file", type: "file", label: t("uploads.field.cardFile"), hint: t("uploads.field.cardFile.hint"), optional: true },
      { name: "code", type: "scan", label: t("uploads.field.code"), hint: t("uploads.field.code.hint"), value: initial.code, optional: true }];
  }
  const hint = draft.file ? t("uploads.field.file.chosen", { name: draft.file.name }) : t("uploads.field.file.hint", { megabytes: FILE_BYTES_MAX / 1e6 });
  return [{ name: "file", type: "file", label: t("uploads.field.file"), hint, optional: Boolean(draft.file), accept: "application/pdf,image/jpeg,image/png,image/webp,image/gif" }, title];
}

function measurementFields(values: Draft["values"], initial: Draft["values"]): Field[] {
  const choices = Object.keys(MEASUREMENTS).map((value) => ({ value, label: t(`uploads.measure.${value}`) }));
  const which: Field = { name: "measurement", type: "radios", label: t("uploads.field.measurement"), value: initial.measurement, choices };
  const measurement = MEASUREMENTS[values.measurement];
  if (!measurement) return [which];
  const { label, min, max } = unitOf(measurement, values.unit);
  const amount = (name: string): Field => ({
    name, type: "number", label: t(`uploads.field.${name}`), hint: measurement.units.length > 1 ? "" : label, min, max,
    value: Number.isNaN(decimal(initial[name])) ? undefined : decimal(initial[name]),
  });
  const isBelow = (form: FormValues) => (form.number("diastolic") >= form.number("systolic") ? t("uploads.swapped") : undefined);
  const unit: Field = { name: "unit", type: "radios", label: t("uploads.field.unit"), value: initial.unit,
    choices: measurement.units.map((one) => ({ value: one.code, label: one.label })) };
  const today = isoDay(new Date());
  return [which, ...(measurement.units.length > 1 ? [unit] : []),
    ...(values.measurement === "pressure" ? [amount("systolic"), { ...amount("diastolic"), validate: isBelow }] : [amount("value")]),
    { name: "date", type: "date", label: t("uploads.field.date"), value: initial.date || today, min: "1900-01-01", max: today },
    { name: "time", label: t("uploads.field.time"), hint: t("uploads.field.time.hint"), value: initial.time, optional: true, validate: timeError }];
}

export function timeError(form: FormValues): string | undefined {
  const [date, time] = [form.text("date"), form.text("time")];
  if (!time || !/^\d{4}-/.test(date)) return undefined;
  if (!/^([01]?\d|2[0-3])[:.][0-5]\d$/.test(time)) return t("uploads.badTime");
  return Date.parse(measuredAt({ date, time })) > Date.now() + CLOCK_TOLERANCE_MS ? t("uploads.future") : undefined;
}

/** Returns the labels and values that the patient checks before the record is added. */
export function summaryOf({ kind, values, file }: Draft, cards: HealthCard[]): [string, unknown][] {
  if (kind === "file") return [[t("uploads.field.title"), values.title], [t("uploads.field.file"), file?.name]];
  if (kind === "note") return [[t("uploads.field.title"), values.title], [t("uploads.field.text"), html`<p class="written" dir="auto">${values.text}</p>`]];
  if (kind === "card") {
    return cards.flatMap((card): [string, unknown][] => [[t("uploads.card.name"), card.name], [t("uploads.card.born"), card.birthDate],
      [t("uploads.card.issuer"), card.issuer], [t("uploads.card.entries"), bullets(cardLines(card))]]);
  }
  const amount = values.measurement === "pressure" ? `${values.systolic}/${values.diastolic}` : values.value;
  return [[t(`uploads.measure.${values.measurement}`), `${amount} ${unitOf(MEASUREMENTS[values.measurement], values.unit).label}`],
    [t("uploads.field.date"), values.time?.trim() ? moment(new Date(measuredAt(values))) : formatDate(values.date)]];
}
