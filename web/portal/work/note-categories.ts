// <cs-note-categories .fhir .text> lets the author of a note choose its categories, starting from the gateway's suggestion.

import { type PropertyValues, html, nothing } from "lit";
import { CLASSES } from "../../client/enrolment.js";
import { securityCodings } from "../../client/contributions.ts";
import type { Fhir } from "../../client/fhir.js";
import { sodium } from "../../client/sodium.js";
import { toHex } from "../../msgpack.js";
import { t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import "../records/texts.ts";

const SUGGESTION_PAUSE_MS = 600;
const SENSITIVE_CATEGORIES: string[] = CLASSES.filter((category: string) => category !== "general");

class NoteCategories extends Part {
  static override properties = { fhir: { attribute: false }, text: { attribute: false }, suggested: { state: true } };

  declare fhir: Fhir;
  declare text: string;
  declare suggested: string[] | undefined;
  /** Only the boxes that the author has changed are fixed, so a topic that she writes later is still suggested. */
  readonly #choices = new Map<string, boolean>();
  #timer = 0;

  override willUpdate(changed: PropertyValues): void {
    if (changed.has("text")) this.#scheduleSuggestion();
  }

  override connectedCallback(): void {
    super.connectedCallback();
    if (this.hasUpdated) this.#scheduleSuggestion(); // Moving the element has cancelled its timer.
  }

  #scheduleSuggestion(): void {
    clearTimeout(this.#timer);
    // Without a suggestion, the import still classifies the note.
    this.#timer = window.setTimeout(() => void this.#suggest(this.text).catch(() => {}), this.suggested ? SUGGESTION_PAUSE_MS : 0);
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    clearTimeout(this.#timer);
  }

  /** Returns the `meta` element that files a text in the chosen categories, or nothing if the author accepts the suggestion. */
  async metaFor(text: string): Promise<object | undefined> {
    if (this.#choices.size === 0) return undefined;
    const suggested = await this.#suggest(text);
    const chosen = this.#chosen(suggested);
    if (chosen.length === suggested.length && chosen.every((category) => suggested.includes(category))) return undefined;
    return {
      security: securityCodings(chosen),
      tag: [{ system: "urn:consilium:categories-chosen", code: toHex(sodium.crypto_hash_sha256(new TextEncoder().encode(text))) }],
    };
  }

  async #suggest(text: string): Promise<string[]> {
    const { categories } = (await this.fhir.post(this.fhir.base.replace(/fhir$/, "staff/note-categories"), { text })) as { categories: string[] };
    const suggested = categories.filter((category) => category !== "general");
    if (text === this.text) this.suggested = suggested;
    return suggested;
  }

  #chosen(suggested: string[]): string[] {
    return SENSITIVE_CATEGORIES.filter((category) => this.#choices.get(category) ?? suggested.includes(category));
  }

  #choose(category: string, event: Event): void {
    this.#choices.set(category, (event.target as HTMLInputElement).checked);
    this.requestUpdate();
  }

  override render() {
    if (!this.suggested) return nothing;
    const chosen = this.#chosen(this.suggested);
    const describe = (categories: string[]) => categories.map((category) => t(`category.${category}`)).join(", ") || t("note.category.general");
    return html`<details class="note-categories"><summary>${t("note.category", { categories: describe(chosen) })}</summary>
      <fieldset><legend>${t("note.category.suggested", { categories: describe(this.suggested) })}</legend>
        ${SENSITIVE_CATEGORIES.map((category) => html`<label class="check"><input type="checkbox" value=${category} .checked=${chosen.includes(category)}
          @change=${(event: Event) => this.#choose(category, event)}> ${t(`category.${category}`)}</label>`)}
      </fieldset></details>
      <p class="hint">${t(chosen.length > 0 ? "note.restricted" : "note.general")}</p>`;
  }
}
customElements.define("cs-note-categories", NoteCategories);

/** Returns the `meta` of a note with this text, from the <cs-note-categories> on a page. */
export const chosenMeta = (page: Element, text: string): ReturnType<NoteCategories["metaFor"]> =>
  (page.querySelector("cs-note-categories") as NoteCategories).metaFor(text);
