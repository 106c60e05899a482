// What a resource of FHIR R4 says, in parts that can be put into words of any language: what it is, what it is called, when
// it was, its numbers, and to which others it belongs. Hospitals leave out, mistype and misplace anything; what is not
// understood is left away here, and stands in the original.

const TEXT_CHARS_MAX = 2000;
const ITEMS_MAX = 50;

/**
 * @typedef {{value: number, unit: string, code: string, below?: string}} Quantity `code` is UCUM's; `below` such as "<"
 * @typedef {{key: string, system: string, name: string}} Concept
 * @typedef {string | Quantity | Concept | {dosage: any[]} | {low: Quantity | null, high: Quantity | null} | {numerator: Quantity, denominator: Quantity}
 *   | {date: string} | {from: string, until: string}} Value
 * @typedef {{kind: string, title: Concept | null, date: string, details: [string, Value[]][], numbers: {concept: Concept, quantity: Quantity}[],
 *   within: string, about: string, members: string[], names: string[]}} Facts
 *   `date` as it was written, of any precision; `within` refers to the encounter, `about` to what gives the title, `members`
 *   to results; `names` are those by which others refer to it
 */

const list = (value) => (Array.isArray(value) ? value.slice(0, ITEMS_MAX) : value && typeof value === "object" ? [value] : []);
const text = (value) => (typeof value === "string" ? value.trim().slice(0, TEXT_CHARS_MAX) : "");
const object = (value) => (value && typeof value === "object" && !Array.isArray(value) ? value : {});
const reference = (value) => text(object(value).reference);

/** A concept by what people wrote, else by what its code is called; its name is empty where neither is there. @returns {Concept | null} */
export function concept(value) {
  const { text: written, coding } = object(value);
  const codings = list(coding).map(object);
  const coded = codings.find((one) => one.userSelected === true) ?? codings.find((one) => text(one.display)) ?? codings[0] ?? {};
  const loinc = codings.find((one) => one.system === "http://loinc.org") ?? coded;
  const name = tidied(text(written) || text(coded.display));
  return name || text(coded.code) ? { key: text(loinc.code), system: text(loinc.system), name } : null;
}

// SNOMED CT says in brackets which sort of thing a thing is: nobody else does.
const tidied = (name) => name.replace(/ \((disorder|finding|procedure|situation|regime\/therapy|observable entity|event|substance|product|morphologic abnormality|qualifier value|physical object)\)$/i, "");

/** @returns {Quantity | null} */
export function quantity(value) {
  const { value: raw, unit, code, comparator } = object(value);
  const number = typeof raw === "string" && raw.trim() ? Number(raw) : raw;
  if (typeof number !== "number" || !Number.isFinite(number)) return null;
  return { value: number, unit: text(unit) || text(code), code: text(code) || text(unit), ...(text(comparator) && { below: text(comparator) }) };
}

const period = (value) => {
  const { start, end } = object(value);
  return text(start) || text(end) ? { from: text(start), until: text(end) } : null;
};

/** What stands in value[x], onset[x] and their like. @returns {any} */
function valueOf(resource, name) {
  const found = (type) => resource[`${name}${type}`];
  if (found("Quantity")) return quantity(found("Quantity"));
  if (found("CodeableConcept")) return concept(found("CodeableConcept"));
  if (found("DateTime") ?? found("Date")) return { date: text(found("DateTime") ?? found("Date")) };
  if (found("Period")) return period(found("Period"));
  if (found("Age")) return quantity(found("Age"));
  if (found("Range")) {
    const [low, high] = [quantity(found("Range").low), quantity(found("Range").high)];
    return low || high ? { low, high } : null;
  }
  if (found("Ratio")) {
    const [over, under] = [quantity(found("Ratio").numerator), quantity(found("Ratio").denominator)];
    return over && under ? { numerator: over, denominator: under } : null;
  }
  if (typeof found("Boolean") === "boolean") return { key: String(found("Boolean")), system: "boolean", name: String(found("Boolean")) };
  if (Number.isFinite(found("Integer"))) return String(found("Integer"));
  return text(found("String")) || text(found("Time")) || null;
}

const startOf = (value) => (value && typeof value === "object" ? value.date ?? value.from ?? "" : "");
const names = (values) => list(values).map(concept).filter(Boolean);
const displays = (values) => list(values).map((one) => tidied(text(object(one).display))).filter(Boolean);
/** Whether something is there needs no word where it is. */
const state = (value) => names([value]).filter(({ key }) => key !== "active");
const notes = (resource) => list(resource.note).map((one) => text(object(one).text)).filter(Boolean);

const dosages = (values) => (values ? [{ dosage: [values].flat() }] : []);
const administered = ({ dose, rateQuantity, rateRatio, ...rest }) => ({ ...rest, doseAndRate: [{ doseQuantity: dose, rateQuantity, rateRatio }] });

const status = (resource, ...usual) => {
  const found = text(resource.status);
  return found && !usual.includes(found) ? [{ key: found, system: "status", name: found }] : [];
};

/** By type: what is particular about it. @type {Record<string, (resource: any) => any>} */
const TYPES = {
  Observation(one) {
    const title = concept(one.code);
    const value = valueOf(one, "value");
    const parts = list(one.component).map(object).map((part) => ({ title: concept(part.code), value: valueOf(part, "value") }));
    const measured = [{ title, value }, ...parts].filter((part) => part.title && part.value?.unit !== undefined);
    const missing = concept(one.dataAbsentReason);
    return {
      title, date: startOf(valueOf(one, "effective")) || text(one.effectiveInstant) || text(one.issued),
      members: list(one.hasMember).map(reference),
      numbers: one.status === "entered-in-error" ? [] : measured.map((part) => ({ concept: part.title, quantity: part.value })),
      details: [
        ["value", [value]],
        ...parts.filter((part) => part.title && part.value).map((part) => ["part", [part.title, part.value]]),
        ["missing", value || parts.length ? [] : [missing]],
        ["judged", names(one.interpretation)],
        ["usual", list(one.referenceRange).map(object).map((range) => text(range.text) || valueOf({ aRange: range }, "a"))],
        ["status", status(one, "final", "amended", "corrected")],
      ],
    };
  },
  Condition: (one) => ({
    title: concept(one.code), date: startOf(valueOf(one, "onset")) || text(one.recordedDate),
    details: [["state", state(one.clinicalStatus)], ["doubt", names([one.verificationStatus]).filter(({ key }) => key !== "confirmed")],
      ["severity", names([one.severity])], ["body", names(one.bodySite)], ["ended", [valueOf(one, "abatement")]]],
  }),
  AllergyIntolerance: (one) => ({
    title: concept(one.code), date: startOf(valueOf(one, "onset")) || text(one.recordedDate),
    details: [["reaction", list(one.reaction).flatMap((reaction) => names(object(reaction).manifestation))],
      ["danger", one.criticality === "high" ? [{ key: "high", system: "criticality", name: "high" }] : []],
      ["state", state(one.clinicalStatus)], ["doubt", names([one.verificationStatus]).filter(({ key }) => key !== "confirmed")]],
  }),
  MedicationRequest: (one) => ({ ...medicine(one), date: text(one.authoredOn),
    details: [["refrain", one.doNotPerform === true ? [{ key: "do-not-perform", system: "status", name: "do-not-perform" }] : []],
      ["dose", dosages(one.dosageInstruction)], ["reason", [...names(one.reasonCode), ...displays(one.reasonReference)]],
      ["by", displays([one.requester])], ["status", status(one, "active")]] }),
  MedicationStatement: (one) => ({ ...medicine(one), date: startOf(valueOf(one, "effective")) || text(one.dateAsserted),
    details: [["dose", dosages(one.dosage)], ["reason", names(one.reasonCode)], ["status", status(one, "active", "recorded")]] }),
  MedicationAdministration: (one) => ({ ...medicine(one), date: startOf(valueOf(one, "effective")),
    details: [["dose", dosages(one.dosage && administered(object(one.dosage)))], ["status", status(one, "completed")]] }),
  MedicationDispense: (one) => ({ ...medicine(one), date: text(one.whenHandedOver) || text(one.whenPrepared),
    details: [["amount", [quantity(one.quantity)]], ["dose", dosages(one.dosageInstruction)], ["status", status(one, "completed")]] }),
  Immunization: (one) => ({
    title: concept(one.vaccineCode), date: text(one.occurrenceDateTime) || text(one.recorded),
    details: [["told", [text(one.occurrenceString)]], ["against", list(one.protocolApplied).flatMap((dose) => names(object(dose).targetDisease))],
      ["lot", [text(one.lotNumber)]], ["status", status(one, "completed")]],
  }),
  DiagnosticReport: (one) => ({
    title: concept(one.code), date: startOf(valueOf(one, "effective")) || text(one.issued), members: list(one.result).map(reference),
    details: [["conclusion", [text(one.conclusion), ...names(one.conclusionCode)]], ["file", list(one.presentedForm).map((file) => text(object(file).title))],
      ["status", status(one, "final", "amended", "corrected")]],
  }),
  DocumentReference: (one) => ({
    title: concept(one.type) ?? named(one.description), date: text(one.date) || startOf(period(object(one.context).period)),
    within: reference(list(object(one.context).encounter)[0]),
    details: [["told", [text(one.description)]], ["file", list(one.content).map((part) => text(object(object(part).attachment).title))], ["by", displays(one.author)],
      ["status", status(one, "current")]],
  }),
  Procedure: (one) => ({
    title: concept(one.code), date: startOf(valueOf(one, "performed")),
    details: [["reason", [...names(one.reasonCode), ...displays(one.reasonReference)]], ["body", names(one.bodySite)], ["outcome", names([one.outcome])],
      ["status", status(one, "completed")]],
  }),
  Encounter: (one) => ({
    title: names(one.type)[0] ?? concept(one.serviceType) ?? concept({ coding: [one.class] }), date: startOf(period(one.period)),
    details: [["place", displays([one.serviceProvider])], ["reason", names(one.reasonCode)],
      ["by", list(one.participant).flatMap((who) => displays([object(who).individual]))], ["status", status(one, "finished")]],
  }),
  CarePlan: (one) => ({
    title: named(one.title) ?? names(one.category).at(-1), date: text(object(one.period).start) || text(one.created),
    details: [["steps", list(one.activity).flatMap((step) => names([object(object(step).detail).code]))], ["status", status(one, "active", "completed")]],
  }),
  Goal: (one) => ({ title: concept(one.description), date: text(one.startDate), details: [["state", names([one.achievementStatus])]] }),
  Composition: (one) => ({ title: named(one.title) ?? concept(one.type), date: text(one.date), details: [["status", status(one, "final")]] }),
  Medication: (one) => ({ title: concept(one.code) ?? names(list(one.ingredient).map((part) => object(part).itemCodeableConcept))[0] }),
  Patient: (one) => ({ title: named(person(one)) }),
  Practitioner: (one) => ({ title: named(person(one)) }),
  Device: (one) => ({ title: concept(one.type) ?? named(object(list(one.deviceName)[0]).name) }),
};

const named = (name) => (text(name) ? { key: "", system: "", name: text(name) } : null);
const medicine = (one) => ({ title: concept(one.medicationCodeableConcept) ?? named(object(one.medicationReference).display),
  about: reference(one.medicationReference) });

function person(one) {
  const name = object(list(one.name)[0]);
  const given = Array.isArray(name.given) ? name.given : [];
  return text(name.text) || [...given, name.family].map(text).filter(Boolean).join(" ");
}

// Of a type that has no words of its own: whatever resources usually have.
const GENERAL = (one) => ({
  title: [concept(one.code), named(one.title), named(one.name), concept(one.type), ...names(one.type), named(one.description)].find((found) => found?.name),
  date: [one.date, one.started, one.created, one.authoredOn, one.issued, one.recorded, one.dateTime, object(one.period).start, object(one.billablePeriod).start,
    startOf(valueOf(one, "effective")), startOf(valueOf(one, "occurrence")), startOf(valueOf(one, "timing"))].map(text).find(Boolean),
  details: [["status", status(one, "active", "final", "completed", "finished", "current", "available")]],
});

/**
 * @param {any} resource as JSON has it
 * @param {string} [fullUrl] by which its bundle named it
 * @returns {Facts}
 */
export function factsOf(resource, fullUrl = "") {
  const given = object(resource);
  const kind = text(given.resourceType) || "Unknown";
  const found = (Object.hasOwn(TYPES, kind) ? TYPES[kind] : GENERAL)(given);
  const inside = contained(given, found.about);
  const details = [...(found.details ?? []), ["note", notes(given)]].map(([name, values]) => [name, values.filter(Boolean)]);
  return {
    kind,
    title: found.title ?? inside ?? null,
    date: isDate(found.date) ? found.date : "",
    details: /** @type {any} */ (details.filter(([, values]) => values.length)),
    numbers: found.numbers ?? [],
    within: found.within || reference(given.encounter) || reference(given.context),
    about: found.about ?? "",
    members: (found.members ?? []).filter(Boolean),
    names: [fullUrl, text(given.id) && `${kind}/${text(given.id)}`].filter(Boolean),
  };
}

const isDate = (value) => /^\d{4}(-\d\d(-\d\d)?)?($|T)/.test(value ?? "") && !Number.isNaN(Date.parse(value.slice(0, 10)));

// A medicine within its prescription.
function contained(resource, about) {
  const found = about?.startsWith("#") && list(resource.contained).map(object).find((one) => `#${text(one.id)}` === about);
  return found ? TYPES.Medication(found).title : null;
}
