// <cs-normal-results .shift .list> shows the values of the normal results in one table, and acknowledges the ticked ones together.

import { html, nothing, type TemplateResult } from "lit";
import { clockAt } from "../chart/workspace/marks.ts";
import { actionButton } from "../parts/action-button.ts";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import { InputError } from "../parts/submission.ts";
import type { Shift } from "../shift/shift.js";
import { type Item, type ItemPage, rankedItems } from "./api.ts";
import { patientText, valuesOf, valueText } from "./item.ts";
import type { RankedList } from "./ranked-list.ts";
import { t } from "./texts.ts";

class NormalResults extends Part {
  static override properties = { page: { state: true }, error: { state: true }, closedCount: { state: true } };
  declare shift: Shift;
  declare list: RankedList;
  /** The table does not follow arrivals, so the button covers only what the doctor has had time to read. */
  declare page: ItemPage | undefined;
  declare error: unknown;
  declare closedCount: number | undefined;
  readonly #untickedIds = new Set<string>();

  override connectedCallback(): void {
    super.connectedCallback();
    void this.#load();
  }

  async #load(): Promise<void> {
    try {
      [this.page, this.error] = [await rankedItems(this.shift, { rank: "normal" }), undefined];
    } catch (error) {
      this.error = error;
    }
  }

  async #acknowledge(items: Item[]): Promise<void> {
    const closed: Item[] = [];
    try {
      for (const item of items) {
        await this.list.acknowledge(item).then(() => closed.push(item), (error) => {
          if (!["gateway.stale", "gateway.denied", "gateway.not_found"].includes(error.code)) throw error;
          this.#untickedIds.add(item.id);
        });
      }
    } finally {
      [this.page, this.closedCount] = [{ ...this.page!, items: this.page!.items.filter((item) => !closed.includes(item)) }, closed.length];
    }
    if (closed.length < items.length) throw new InputError(t("today.someChanged", { count: items.length - closed.length }));
    this.querySelector<HTMLElement>(".item-content")?.focus();
  }

  #row(item: Item): TemplateResult {
    const toggle = () => {
      if (!this.#untickedIds.delete(item.id)) this.#untickedIds.add(item.id);
      this.requestUpdate();
    };
    return html`<tr><th scope="row"><label class="check"><input type="checkbox" .checked=${!this.#untickedIds.has(item.id)} @change=${toggle}><bdi>${patientText(item)}</bdi></label></th>
      <td class="result">${item.panels.length && valuesOf(item).length > 1 ? html`<bdi class="meta">${item.panels.join(", ")}</bdi>` : nothing}
        ${valuesOf(item).map(({ title, value }) => html`<span><bdi>${title}</bdi> <b><bdi>${valueText(value)}</bdi></b></span>`)}</td>
      <td class="soft">${clockAt(item.parts[0].time_ms || item.changed_ms)}</td></tr>`;
  }

  override render(): TemplateResult {
    const { page, error, closedCount } = this;
    const ticked = page?.items.filter(({ id }) => !this.#untickedIds.has(id)) ?? [];
    return html`<div class="item-banner"><h2>${t("today.normalResults")}</h2><p class="soft">${t("today.normalHint")}</p></div>
      <div class="item-columns"><section class="item-content" tabindex="0" aria-label=${t("today.normalResults")}>
        <cs-refusal .error=${error} .retry=${() => this.#load()}></cs-refusal>${page || error ? nothing : html`<p class="busy">${t("shell.loading")}</p>`}
        <p role="status">${closedCount === undefined ? nothing : t("today.closedCount", { count: closedCount })}</p>
        ${page?.items.length ? html`<table class="item-values"><thead><tr>${["patient", "value", "time"].map((column) => html`<th scope="col">${t(`today.column.${column}`)}</th>`)}</tr></thead>
          <tbody>${page.items.map((item) => this.#row(item))}</tbody></table>` : nothing}
        ${page?.left_out?.normal ? html`<p>${t("today.below", { count: page.left_out.normal })}
          ${page.items.length ? nothing : html`<button class="link" @click=${() => this.#load()}>${t("today.more")}</button>`}</p>` : nothing}
        ${page?.items.length ? html`<div class="item-actions"><span class="soft">${t("today.ticked", { count: ticked.length })}</span>
          ${actionButton({ label: t("today.acknowledgeTicked"), style: "primary", run: () => this.#acknowledge(ticked) })}</div>` : nothing}</section></div>`;
  }
}
customElements.define("cs-normal-results", NormalResults);
