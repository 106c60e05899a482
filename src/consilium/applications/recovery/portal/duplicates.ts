// The worklist of patients who may be registered twice. `#/duplicate-patients/possible` lists the less certain pairs.

import { html, nothing } from "lit";
import { actionButton, t, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { type Likeness, likenessNotes, type Person, personSummary } from "./details.ts";

interface Duplicates {
  pairs: { first: Person; second: Person; likeness: Likeness }[];
  next_before: number | null;
  is_complete: boolean;
}

class DuplicatesPage extends WorkPage {
  protected readonly application = "recovery";
  #page: Duplicates = { pairs: [], next_before: null, is_complete: true };

  get #grade(): string {
    return this.path[0] === "possible" ? "possible" : "probable";
  }

  override async load(): Promise<void> {
    this.#page = await this.api.get<Duplicates>("duplicates", { grade: this.#grade, ...(this.path[1] && { before: this.path[1] }) });
  }

  override view(): unknown {
    const { pairs, next_before: nextBefore, is_complete: isComplete } = this.#page;
    const otherGrade = this.#grade === "possible" ? "probable" : "possible";
    return html`<p>${t(`duplicate-patients.${this.#grade}.why`)} <a href="#/duplicate-patients/${otherGrade}">${t(`duplicate-patients.${otherGrade}.show`)}</a></p>
      ${isComplete ? nothing : html`<p class="inset-text">${t("duplicate-patients.incomplete")}</p>`}
      ${pairs.length || nextBefore !== null ? nothing : html`<p class="soft">${t("duplicate-patients.none")}</p>`}
      ${pairs.map(({ first, second, likeness }) => html`<section class="card">${personSummary(first)}${personSummary(second)}${likenessNotes(likeness)}
        <div class="buttons"><a class="button" href="#/merge/${first.account}/${second.account}">${t("duplicate-patients.merge")}</a>
        ${actionButton({ label: t("duplicate-patients.dismiss"), run: async (key) => {
          await this.api.post("different-people", { first: first.account, second: second.account }, key);
          await this.refresh(t("duplicate-patients.dismissed"));
        } })}</div></section>`)}
      ${nextBefore === null ? nothing : html`<p><a href="#/duplicate-patients/${this.#grade}/${nextBefore}">${t("duplicate-patients.older")}</a></p>`}`;
  }
}
customElements.define("cs-duplicate-patients", DuplicatesPage);
