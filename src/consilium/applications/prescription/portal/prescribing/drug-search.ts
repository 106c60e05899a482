// <cs-drug-search> searches the institution's drug table as the prescriber types. The typed text can also be used as it is.

import { html, nothing } from "lit";
import { Api, t } from "consilium-web/portal/parts/kit.ts";
import { Part } from "consilium-web/portal/parts/part.js";
import { permissionsOf } from "consilium-web/portal/parts/permissions.ts";
import type { Shift } from "consilium-web/portal/shift/shift.js";

const TYPING_PAUSE_MS = 200;
const NAME_CHARS_MAX = 200;

/** A product of the drug table. Free text has only a name. */
export interface Product {
  name: string;
  system?: string;
  code?: string;
  form?: string;
}

class DrugSearch extends Part {
  static override properties = { shift: { attribute: false }, pick: { attribute: false }, text: { attribute: false } };
  declare shift: Shift;
  declare pick: (product: Product) => void;
  declare text: string;
  /** The results, and the text for which they were found. `products` is null if the search failed. */
  #results: { text: string; products: Product[] | null } | null = null;
  #timer = 0;

  override firstUpdated(): void {
    requestAnimationFrame(() => this.querySelector("input")?.focus());
    if (this.text) void this.#search(this.text);
  }

  #type(text: string): void {
    this.text = text;
    clearTimeout(this.#timer);
    if (text.trim()) this.#timer = window.setTimeout(() => this.#search(text), TYPING_PAUSE_MS);
  }

  async #search(text: string): Promise<void> {
    const maySearch = (await permissionsOf(this.shift)).has("prescription.prescribe");
    const products = maySearch ? await new Api(this.shift, "prescription").get<Product[]>("drugs", { text }).catch(() => null) : null;
    if (text === this.text) this.#results = { text, products };
    this.requestUpdate();
  }

  override render(): unknown {
    // The results of an earlier text must not be offered, because the list could change under the pointer.
    const results = this.#results?.text === this.text ? this.#results : null;
    return html`<label>${t("prescribe.search")}<input type="search" autocomplete="off" maxlength=${NAME_CHARS_MAX} .value=${this.text}
        @input=${(event: Event) => this.#type((event.target as HTMLInputElement).value)}></label>
      <p class="soft" role="status">${results ? this.#summary(results.products) : this.text.trim() ? t("prescribe.searching") : nothing}</p>
      ${results ? html`<ul class="drug-results">${(results.products ?? []).map((product) => html`<li>
          <button type="button" class="link" @click=${() => this.pick(product)}>${[product.name, product.form].filter(Boolean).join(", ")}</button></li>`)}</ul>
        <button type="button" class="second" @click=${() => this.pick({ name: results.text.trim() })}>${t("prescribe.freeText")}</button>` : nothing}`;
  }

  #summary(products: Product[] | null): string {
    if (!products) return t("prescribe.searchFailed");
    return products.length ? t("prescribe.matches", { count: products.length }) : t("prescribe.noMatch");
  }
}
customElements.define("cs-drug-search", DrugSearch);
