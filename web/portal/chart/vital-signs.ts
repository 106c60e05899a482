// The form in which a clinician enters all vital signs together, and the Observations that it yields.

import { isoDay } from "../parts/columns.ts";
import { type Field, type FormValues, InputError } from "../parts/form.ts";
import { t } from "../parts/language.js";
import { timeError } from "../uploads/forms.ts";
import { type Measurement, MEASUREMENTS, unitOf } from "../uploads/measurements.ts";
import { observation } from "../uploads/resources.ts";

type Values = Record<string, string>;

const { pressure, pulse, temperature, oxygen, weight, glucose } = MEASUREMENTS;
const SIGNS: Record<string, Measurement> = {
  pulse,
  breathing: { loinc: "9279-1", display: "Respiratory rate", units: [{ code: "/min", label: "/min", min: 2, max: 120 }] },
  oxygen, temperature, weight,
  height: { loinc: "8302-2", display: "Body height", units: [{ code: "cm", label: "cm", min: 20, max: 260 }, { code: "[in_i]", label: "in", min: 8, max: 102 }] },
  glucose,
};

function amountField(name: string, measurement: Measurement, unitCode?: string): Field {
  const { label, min, max } = unitOf(measurement, unitCode);
  return { name, type: "number", label: t(`vitals.${name}`), hint: measurement.units.length > 1 ? "" : label, min, max, optional: true, isHalf: true };
}

function pressureError(values: FormValues): string | undefined {
  if (Boolean(values.text("systolic")) !== Boolean(values.text("diastolic"))) return t("vitals.bothPressures");
  return values.number("diastolic") >= values.number("systolic") ? t("vitals.swapped") : undefined;
}

export function vitalSignFields(values: Values): Field[] {
  const signFields = Object.entries(SIGNS).toSorted(([, a], [, b]) => a.units.length - b.units.length).flatMap(([name, sign]): Field[] => {
    const choices = sign.units.map(({ code, label }) => ({ value: code, label }));
    const unit: Field = { name: `${name}Unit`, type: "select", label: t("vitals.unit", { name: t(`vitals.${name}`) }), value: choices[0].value, choices, isHalf: true };
    return [{ ...amountField(name, sign, values[unit.name]), startsRow: choices.length > 1 }, ...(choices.length > 1 ? [unit] : [])];
  });
  const today = isoDay(new Date());
  return [
    amountField("systolic", pressure), { ...amountField("diastolic", pressure), validate: pressureError }, ...signFields,
    { name: "date", type: "date", label: t("uploads.field.date"), value: today, min: "1900-01-01", max: today, isHalf: true },
    { name: "time", label: t("uploads.field.time"), optional: true, validate: timeError, isHalf: true },
  ];
}

/** Returns an Observation for each value. Values from today without a time get the present time. */
export function vitalSigns(values: Values, subject: object, now: string): object[] {
  const signs = [
    ...(values.systolic ? [observation({ ...values, measurement: "pressure" }, subject)] : []),
    ...Object.entries(SIGNS).filter(([name]) => values[name]).map(([name, sign]) => observation({ ...values, value: values[name], unit: values[`${name}Unit`] }, subject, sign)),
  ];
  if (!signs.length) throw new InputError(t("vitals.empty"));
  return values.time || values.date !== isoDay(new Date(now)) ? signs : signs.map((sign) => ({ ...sign, effectiveDateTime: now }));
}
