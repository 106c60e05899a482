// Offers codes from the institution's tables while a clinician types an allergen, a problem or a medicine (gateway/workflows/staff/codes.py).

import type { ReactiveControllerHost } from "lit";
import type { Field } from "../parts/form.ts";
import { t } from "../parts/language.js";
import type { Shift } from "../shift/shift.js";
import "./workspace/texts.ts";

const TYPING_PAUSE_MS = 250;
const TEXT_CHARS_MIN = 2;
const TEXT_CHARS_MAX = 200;
const AS_TYPED = "text";

interface Coding {
  system: string;
  code: string;
  display: string;
}

/** Returns the CodeableConcept for a typed text and the value of the field `coding`. */
export function conceptOf(text: string, choice = ""): object {
  if (!choice || choice === AS_TYPED) return { text };
  const coding: Coding = JSON.parse(choice);
  return { coding: [coding], text: coding.display };
}

export class CodeSuggestions {
  readonly #host: ReactiveControllerHost;
  #codings: Coding[] = [];
  #query = "";
  #timer = 0;
  #isCoded = false;
  /** Whether the entry has had a code, which a new text must not drop unnoticed. */
  hadCode = false;

  constructor(host: ReactiveControllerHost) {
    this.#host = host;
  }

  /** Removes the suggestions as soon as the text changes, so that a code never outlives the text for which it was chosen. An empty `kind` has no suggestions. */
  search({ fhir }: Shift, kind: string, text: string, choice: string): void {
    const query = `${kind} ${text}`;
    this.#isCoded = query === this.#query && !["", AS_TYPED].includes(choice);
    this.hadCode ||= this.#isCoded;
    if (query === this.#query) return;
    [this.#query, this.#codings] = [query, []];
    clearTimeout(this.#timer);
    if (!kind || text.length < TEXT_CHARS_MIN || text.length > TEXT_CHARS_MAX) return;
    this.#timer = window.setTimeout(async () => {
      // If the gateway does not answer, the clinician can still record the text.
      const response = await fhir.post(fhir.base.replace(/fhir$/, "staff/codes/_search"), { kind, text }).catch(() => null);
      if (query !== this.#query) return;
      this.#codings = response?.codings ?? [];
      this.#host.requestUpdate();
    }, TYPING_PAUSE_MS);
  }

  /** Returns the suggestions, of which it preselects none. The clinician must also agree before an entry loses its code. */
  fields(): Field[] {
    const choices = this.#codings.map((coding) => ({ value: JSON.stringify(coding), label: coding.display, hint: coding.code }));
    const suggestions: Field = { name: "coding", type: "radios", label: t("codes.label"), value: AS_TYPED, choices: [...choices, { value: AS_TYPED, label: t("codes.asTyped") }] };
    const agreement: Field = { name: "uncoded", type: "checkbox", label: t("codes.dropped"), hint: t("codes.dropped.hint") };
    return [...(choices.length ? [suggestions] : []), ...(this.hadCode && !this.#isCoded ? [agreement] : [])];
  }
}
