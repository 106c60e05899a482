// Finds the name of a resource, and the codes by which two records are recognized as being about the same thing.

import { conceptText, nameText, qualified, rankNames, ratioText, recordedName, type Formats } from "./datatypes.ts";
import { codings, distinct, fold, isObject, join, loincCode, object, objects, select, text } from "./elements.ts";
import { typeOf, type Located, type References } from "./references.ts";
import { ruleOf } from "./resource-types.ts";
import { PATIENT_TESTS } from "./texts/labels.ts";

export interface Context extends Formats {
  references: References;
}

export interface Title {
  /** It is empty if the resource has no name. */
  text: string;
  /** The CodeableConcepts or strings from which the name comes. */
  concepts: unknown[];
  /** The top-level element that the name shows completely, or "". */
  element: string;
}

const REFERENCE_DEPTH_MAX = 3;
/** Codes of these systems say that something is unknown, so they identify nothing. */
const NO_IDENTITY = /NullFlavor|data-absent-reason/;

const isReference = (value: unknown) => isObject(value) && !("code" in value) && ("reference" in value || "display" in value);

/** Returns the name of a test. LOINC's long names also say how a laboratory measures it, which the facts keep. */
export function testName(formats: Formats, concept: unknown): string {
  const { language } = formats;
  const code = loincCode(concept);
  const name = conceptText(formats, concept);
  const everyday = language.isForPatient || !recordedName(concept) ? language.word(PATIENT_TESTS, code) : "";
  return everyday || (code ? name.replace(/ \[[^\][]*\]| in Serum or Plasma| by Automated count/g, "") : name);
}

/** Returns the name of a Reference's target, or else its display text. */
export function referenceTitle(context: Context, from: Located, reference: unknown, depth = 0): Title {
  const target = depth < REFERENCE_DEPTH_MAX ? context.references.resolve(from.record, reference) : undefined;
  const title = target && titleOf(context, target, depth + 1);
  const display = recordedName({ text: object(reference).display });
  const isNamed = title?.text && (!display || title.concepts.some(recordedName) || !title.concepts.length);
  return isNamed ? title : { text: display, concepts: [...(title?.concepts ?? []), display], element: "" };
}

function ingredientsTitle(context: Context, located: Located, depth: number): Title {
  const names = objects(located.resource.ingredient).map((ingredient) => {
    const name = conceptText(context, ingredient.itemCodeableConcept) || referenceTitle(context, located, ingredient.itemReference, depth).text;
    return qualified(name || context.language.phrase("unavailable"), ratioText(context, ingredient.strength));
  });
  return { text: join(names, " + "), concepts: [join(names, " + ")], element: "" };
}

export function titleOf(context: Context, located: Located, depth = 0): Title {
  const { resource } = located;
  const type = typeOf(resource);
  const [person] = rankNames(resource.name, context.calendar.nowMs);
  if (person && ruleOf(resource).category === "directory") return { text: nameText(person), concepts: [], element: "" };
  if (type === "Medication" && !recordedName(resource.code) && objects(resource.ingredient).length) {
    const title = ingredientsTitle(context, located, depth);
    return { ...title, concepts: [resource.code, ...title.concepts] };
  }
  const candidates = ruleOf(resource).title.flatMap((path) => {
    const values = select(resource, path);
    const shown = path === "reaction.substance" ? values : path === "category" ? values.slice(-1) : values.slice(0, 1);
    const titles = shown.map((value) => (isReference(value) ? referenceTitle(context, located, value, depth)
      : { text: type === "Observation" || type === "DiagnosticReport" ? testName(context, value) : conceptText(context, value), concepts: [value] }));
    const name = join(distinct(titles.map((title) => title.text)));
    // An allergy to several substances is not the same as an allergy to one of them.
    const concepts = distinct(titles.map((title) => title.text)).length > 1 ? [name] : titles.flatMap((title) => title.concepts);
    return name ? [{ text: name, concepts, element: values.length === 1 && !path.includes(".") ? path : "" }] : [];
  });
  return candidates.find(({ concepts }) => concepts.some(recordedName)) ?? candidates[0] ?? { text: "", concepts: [], element: "" };
}

/** Returns the codes and the name of a title. Records that share one of these keys are about the same thing. */
export function identityKeys({ concepts }: Title): string[] {
  const all = codings(concepts);
  const coded = all.filter(({ system, code }) => text(system) && text(code) && !NO_IDENTITY.test(text(system)));
  const isUnknown = all.length > 0 && !coded.length && all.some(({ system }) => NO_IDENTITY.test(text(system)));
  const names = concepts.map((concept) => fold(isUnknown ? text(object(concept).text) : recordedName(concept)));
  return distinct([...coded.map(({ system, code }) => `${text(system)}|${text(code)}`), ...names]);
}
