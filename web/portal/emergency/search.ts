// Finds a patient's accounts at all providers before an emergency is declared (gateway/workflows/exchange/emergency_routes.py).

import { html, nothing, type TemplateResult } from "lit";
import { type Field, form, type FormValues } from "../parts/form.ts";
import { recordedDay, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import type { Shift } from "../shift/shift.js";
import { remember, remembered } from "../work/chart-source.js";
import { type EmergencyResult, type FoundPerson, keepResult, resultFor } from "./results.ts";
import "./words.js";

const SEXES = ["female", "male", "other"];

const search = (shift: Shift, body: object): Promise<EmergencyResult> =>
  shift.fhir.post(`${shift.fhir.base.replace(/fhir$/, "staff")}/emergency/_search`, body);

function choose(shift: Shift, id: string, result: EmergencyResult): void {
  const { name = "", born = "", sex = "" } = result.person ?? {};
  if (name && !remembered(shift, id)?.name) remember(shift, [{ id, name, born, sex, numbers: [] }]);
  keepResult(shift, id, result);
}

/** Searches with an account's registration, and adds that to what a card has found. A failure never stops an emergency. */
export async function searchFor(shift: Shift, id: string): Promise<EmergencyResult> {
  const earlier = resultFor(shift, id);
  let result = earlier ?? { person: null, doubtful: [], is_refused: false, not_searched: [], hasFailed: true };
  try {
    const found = await search(shift, { patient: id });
    // Without a name, the account is another provider's, and this search had no details to ask with.
    if (!earlier || found.is_refused || found.person?.name) {
      // The card may have had details that the registration lacks.
      const known = new Set([found.person, ...found.doubtful].flatMap((person) => person?.accounts ?? []));
      const fromCard = found.is_refused ? [] : earlier?.doubtful.filter(({ accounts }) => !accounts.some((account) => known.has(account))) ?? [];
      result = { ...found, doubtful: [...found.doubtful, ...fromCard], isDoubtful: earlier?.isDoubtful };
    }
  } catch {
    // The result says that the search has failed, unless a card's search has succeeded.
  }
  choose(shift, id, result);
  return result;
}

function personLink(shift: Shift, person: FoundPerson, result: EmergencyResult, id = person.accounts[0]): TemplateResult {
  const details = [person.born && t("person.born", { date: recordedDay(person.born) }), SEXES.includes(person.sex) && t(`person.sex.${person.sex}`),
    t("glass.accounts", { count: person.accounts.length })];
  const pick = (event: Event): void => {
    choose(shift, id, { ...result, person, doubtful: result.doubtful.filter((other) => other !== person), isDoubtful: person !== result.person });
    event.target?.dispatchEvent(new Event("chosen", { bubbles: true }));
  };
  return html`<li><a href="#/glass/${id}" @click=${pick}><b><bdi>${person.name || t("person.nameless")}</bdi></b>
    <span class="soft">${details.filter(Boolean).join(", ")}</span></a></li>`;
}

/** Renders what a result leaves out: the doubtful matches, which open separately, and the providers that were not searched. */
export function omissions(shift: Shift, result: EmergencyResult | undefined): TemplateResult {
  if (!result) return html``;
  const { doubtful, not_searched: providers } = result;
  return html`${result.isDoubtful ? html`<p class="chart-notice strong">${t("glass.isDoubtful")}</p>` : nothing}
    ${doubtful.length ? html`<h2>${t("glass.doubtful")}</h2><p>${t("glass.doubtful.text")}</p>
      <ul class="people">${doubtful.map((person) => personLink(shift, person, result))}</ul>` : nothing}
    ${result.hasFailed ? html`<p class="chart-notice">${t("glass.searchFailed")}</p>` : nothing}
    ${providers.length ? html`<p class="chart-notice">${t("glass.notSearched", { names: providers.join(", ") })}</p>` : nothing}`;
}

const cardFields = (): Field[] => [
  { name: "given", label: t("glass.card.given"), maxLength: 200 },
  { name: "family", label: t("glass.card.family"), maxLength: 200 },
  { name: "birth_date", label: t("glass.card.born"), type: "date" },
  { name: "sex", label: t("glass.card.sex"), type: "select", optional: true, choices: SEXES.map((value) => ({ value, label: t(`person.sex.${value}`) })) },
  { name: "number", label: t("glass.card.number"), hint: t("glass.card.number.hint"), optional: true, maxLength: 200 },
  { name: "address", label: t("glass.card.address"), optional: true, maxLength: 200 },
  { name: "postal_code", label: t("glass.card.postalCode"), optional: true, maxLength: 200 },
];

/** <cs-emergency-search .shift .expected> takes an identity card's details. `expected` is an account whose name it checks. */
class EmergencySearch extends Part {
  static override properties = { result: { state: true } };
  declare shift: Shift;
  declare expected: string;
  declare result: EmergencyResult | undefined;

  #submit = async (values: FormValues): Promise<void> => {
    this.result = undefined;
    const card = Object.fromEntries(cardFields().map(({ name }) => [name, values.text(name)]));
    this.result = await search(this.shift, { card });
    await this.updateComplete;
    this.querySelector<HTMLElement>(".found")?.focus();
  };

  #found(result: EmergencyResult): TemplateResult {
    const { shift, expected } = this;
    const { person } = result;
    if (result.is_refused) return html`<p class="told">${t("glass.refused")}</p>`;
    const hasExpected = [person, ...result.doubtful].some((one) => one?.accounts.includes(expected));
    return html`${expected && !hasExpected ? html`<p class="chart-notice strong">${t("glass.otherName")}</p>` : nothing}
      ${person ? html`<h2>${t("glass.found")}</h2><ul class="people">${personLink(shift, person, result, person.accounts.includes(expected) ? expected : undefined)}</ul>`
        : html`<p>${t("glass.notFound")}</p>`}
      ${omissions(shift, result)}<p class="soft">${t("glass.neverSearched")}</p>`;
  }

  override render(): TemplateResult {
    return html`${this.result ? html`<div class="found" tabindex="-1">${this.#found(this.result)}</div>` : nothing}
      <h2>${t(this.expected ? "glass.card.check" : "glass.card")}</h2><p>${t("glass.card.text")}</p>
      ${form({ fields: cardFields(), button: t("glass.card.search"), submit: this.#submit })}`;
  }
}
customElements.define("cs-emergency-search", EmergencySearch);
