// Turns the values of the prescribing form into the elements of a FHIR MedicationRequest. It uses neither the DOM nor the network.

export interface Quantity {
  value: number;
  unit?: string;
}

export interface DispenseRequest {
  quantity?: Quantity;
  numberOfRepeatsAllowed?: number;
  expectedSupplyDuration?: Quantity & { system: string; code: string };
  validityPeriod?: { end: string };
}

/** The elements that say what is prescribed. A refill also has the earlier order's other elements. */
export interface Order {
  medicationCodeableConcept?: { text?: string; coding?: { system?: string; code?: string; display?: string }[] };
  contained?: { code?: { coding?: unknown[] } }[];
  meta?: object;
  priorPrescription?: { reference?: string };
  dosageInstruction?: object[];
  dispenseRequest?: DispenseRequest;
}

/** The form's controls, as they were typed. */
export interface OrderValues {
  dose: string;
  doseUnit: string;
  frequency: string;
  isAsNeeded: boolean;
  route: string;
  instructions: string;
  /** The length of a course. If it is empty, the treatment has no end. */
  courseDays: string;
  supplyDays: string;
  /** If it is empty, the quantity is calculated from the dosage and `courseDays` or `supplyDays`. */
  quantity: string;
  quantityUnit: string;
  repeats: string;
}

interface Schedule {
  frequency: number;
  period: number;
  periodUnit: "h" | "d" | "wk";
  when?: string[];
}

const daily = (frequency: number, ...when: string[]): Schedule => ({ frequency, period: 1, periodUnit: "d", ...(when.length && { when }) });
const every = (period: number, periodUnit: Schedule["periodUnit"]): Schedule => ({ frequency: 1, period, periodUnit });

/** The schedules by the key of their text. A single dose has none. */
export const FREQUENCIES: Record<string, Schedule | null> = {
  daily: daily(1), morning: daily(1, "MORN"), evening: daily(1, "EVE"), twice: daily(2), threeTimes: daily(3), fourTimes: daily(4),
  hours4: every(4, "h"), hours6: every(6, "h"), hours8: every(8, "h"), hours12: every(12, "h"),
  days2: every(2, "d"), days3: every(3, "d"), weekly: every(1, "wk"), weeks2: every(2, "wk"), weeks4: every(4, "wk"), single: null,
};
export const UNITS = ["tablet", "capsule", "mL", "mg", "dose", "patch", "drop", "puff", "IU"];
export const PACK_UNITS = ["package", "bottle", "vial", "ampoule"];
export const ROUTES = ["oral", "sublingual", "inhaled", "topical", "subcutaneous", "intramuscular", "rectal", "eye", "ear", "nose"];
export const REPEATS_MAX = 100;

const HOURS = { h: 1, d: 24, wk: 168 };
const SUPPLY_DAYS_MAX = 366;
/** "1,000" and "1.000" are rejected, because they mean a thousand in some countries and one in others. */
const NUMBER = /^(?![1-9]\d{0,2}[.,]\d{3}$)\d{1,6}([.,]\d{1,4})?$/;

/** Returns NaN unless the text is a positive number. */
export const positiveNumber = (text: string): number => (NUMBER.test(text.trim()) && Number(text.trim().replace(",", "."))) || NaN;

/** Returns the unit in which a dose of a product is counted, or "" if the prescriber must choose one. */
export function unitOf(nameAndForm: string): string {
  if (/\b(tablets?|tabs?)\b|tabletten?\b/i.test(nameAndForm)) return "tablet";
  return /\b(capsules?|caps)\b|kapseln?\b/i.test(nameAndForm) ? "capsule" : "";
}

const durationOf = (days: number) => ({ value: days, unit: "days", system: "http://unitsofmeasure.org", code: "d" });

/** Returns the Dosage, or null if the dose, its unit or the frequency is missing, or if the course's length is invalid. */
export function dosageOf(values: OrderValues, routeText: string): object | null {
  const value = positiveNumber(values.dose);
  const schedule = FREQUENCIES[values.frequency];
  if (!value || !values.doseUnit || schedule === undefined) return null;
  const courseDays = positiveNumber(values.courseDays);
  if (values.courseDays.trim() && !Number.isInteger(courseDays)) return null;
  const isPlural = value > 1 && /^[a-z]{4,}$/.test(values.doseUnit);
  const unit = isPlural ? `${values.doseUnit}${values.doseUnit === "patch" ? "es" : "s"}` : values.doseUnit;
  return {
    ...(values.instructions.trim() && { patientInstruction: values.instructions.trim() }),
    timing: { repeat: schedule ? { ...schedule, ...(courseDays && { boundsDuration: durationOf(courseDays) }) } : { count: 1 } },
    ...(values.isAsNeeded && { asNeededBoolean: true }),
    ...(routeText && { route: { text: routeText } }),
    doseAndRate: [{ doseQuantity: { value, unit } }],
  };
}

function dosesPerDay(schedule: Schedule): number {
  return (24 * schedule.frequency) / (schedule.period * HOURS[schedule.periodUnit]);
}

/** Removes the error of binary fractions, so that 3 × 0.1 is not rounded up as 0.30000000000000004. */
const exact = (value: number): number => Number(value.toFixed(6));

/** Returns the quantity that lasts for the course, or else for `supplyDays`, or NaN if it cannot be calculated. */
export function calculatedQuantity(values: OrderValues): number {
  const schedule = FREQUENCIES[values.frequency];
  if (schedule === undefined || (values.quantityUnit || values.doseUnit) !== values.doseUnit) return NaN;
  const doseCount = schedule ? Math.ceil(exact(positiveNumber(values.courseDays.trim() || values.supplyDays) * dosesPerDay(schedule))) : 1;
  return Math.ceil(exact(doseCount * positiveNumber(values.dose)));
}

/** Returns what the pharmacy may dispense, or null if the quantity or the number of repeats is missing or invalid. */
export function dispenseRequestOf(values: OrderValues): DispenseRequest | null {
  const value = values.quantity.trim() ? positiveNumber(values.quantity) : calculatedQuantity(values);
  const unit = values.quantityUnit || values.doseUnit;
  const repeats = /^\d{1,3}$/.test(values.repeats.trim()) ? Number(values.repeats) : NaN;
  if (!value || !(repeats <= REPEATS_MAX)) return null;
  const schedule = FREQUENCIES[values.frequency];
  const days = schedule && unit === values.doseUnit ? Math.floor(exact(value / positiveNumber(values.dose) / dosesPerDay(schedule))) : 0;
  return {
    quantity: { value, ...(unit && { unit }) },
    numberOfRepeatsAllowed: repeats,
    ...(days > 0 && days <= SUPPLY_DAYS_MAX && { expectedSupplyDuration: durationOf(days) }),
  };
}

/** Returns whether a medication has a code. Only a code lets the institution's drug table identify it. */
export const isCoded = (order: Order): boolean => Boolean((order.medicationCodeableConcept ?? order.contained?.[0]?.code)?.coding?.length);
