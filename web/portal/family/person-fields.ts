// The form fields with which a patient picks another person and the records that this person may read.

import { CLASSES } from "../../client/enrolment.js";
import { personOfCode } from "../../client/family.ts";
import type { Session } from "../../client/session.js";
import { begun, whatText } from "../pages/sharing-words.js";
import { type Field, type FormValues, InputError } from "../parts/form.ts";
import { nodeAddress } from "../parts/node.js";
import { NAME_CHARS_MAX } from "../parts/people.ts";
import { t } from "./texts.ts";

export interface ScannedPerson {
  code: string;
  name: string;
}

const LINK = /#\/family\/add\/([^/]+)(?:\/([^/]*))?$/;

/** Returns the link in a person's QR code. The name is in the fragment, which no server receives. */
export const personLink = ({ code, name }: ScannedPerson): string =>
  `${nodeAddress()}/#/family/add/${code}/${encodeURIComponent([...name].slice(0, NAME_CHARS_MAX).join(""))}`;

/** Reads a person's link. Any other text counts as a code without a name. */
export function scannedPerson(text: string): ScannedPerson {
  const [, code = text, name = ""] = LINK.exec(text) ?? [];
  try {
    return { code, name: decodeURIComponent(name) };
  } catch {
    return { code, name: "" };
  }
}

export const personFields = ({ code, name }: ScannedPerson): Field[] => [
  { name: "code", type: "scan", label: t("family.form.code"), hint: t("family.form.code.hint"), value: code },
  { name: "name", label: t("family.form.name"), hint: t("family.form.name.hint"), value: name, maxLength: NAME_CHARS_MAX },
];

/** Offers each compartment, with only the general one selected. `classes` maps compartments to categories. */
export function compartmentField(classes: Record<string, string>): Field {
  const compartments = Object.keys(classes).toSorted((one, other) => CLASSES.indexOf(classes[one]) - CLASSES.indexOf(classes[other]));
  return {
    name: "compartments", type: "checkboxes", label: t("family.form.what"), hint: t("family.form.what.hint"), value: compartments.slice(0, 1),
    choices: compartments.map((value) => ({ value, label: begun(whatText({ classes, isOwn: false }, [value])) })),
  };
}

/** Returns the account whose code was entered. It throws an `InputError` for a wrong code, or the code of the user or the patient. */
export async function enteredPerson(session: Session, patient: string, values: FormValues): Promise<string> {
  const id = await personOfCode(session, scannedPerson(values.text("code")).code).catch((error) => {
    throw error.code === "portal.bad_person_code" ? new InputError(t("family.form.code.wrong"), "code") : error;
  });
  if (id === session.identity || id === patient) throw new InputError(t("family.form.code.own"), "code");
  return id;
}
