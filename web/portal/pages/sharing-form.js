// What the dialog asks for when somebody is let in or kept out: who, what, what for and until when, and below it what that
// changes, anew with every choice.

import { html, nothing } from "lit";
import { FOREVER } from "../../client/codec.js";
import { t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { purposeText } from "../parts/purposes.js";
import { changesFor } from "./sharing-rules.js";
import { begun, changeTexts, lengthText, whatText } from "./sharing-words.js";

const DAY_MS = 86_400_000;
const LENGTHS_DAYS = [1, 7, 30, 90, 365];
const USUAL_DAYS = 30;
const OFFERED = ["TREAT", "HPAYMT", "HRESCH"];

/**
 * What a filled-in form means, as `grant` and `deny` of the client take it.
 * @param {FormData} given @param {any} facts @param {"permit" | "deny"} effect
 */
export function wanted(given, facts, effect) {
  const days = Number(given.get("days") ?? 0);
  const end = days ? facts.nowMs + days * DAY_MS : FOREVER;
  const until = facts.leaseMs !== null && end > facts.leaseMs ? facts.leaseMs : end;
  const compartments = effect === "deny" ? null : given.getAll("compartment").map(String);
  return { grantee: String(given.get("grantee")), purposes: effect === "deny" ? null : [String(given.get("purpose"))], compartments, until };
}

/** The facts, were this decided. */
export function withConsent(facts, { grantee, purposes, compartments, until }, effect) {
  const provision = { depth: 0, effect, actors: [grantee], purposes, compartments, not_before: 0, not_after: until, conditional: false };
  return { ...facts, consents: [...facts.consents, { consent: "", standing: "active", provisions: [provision] }] };
}

/** The reader, and whoever they work for. */
export const partiesOf = (facts, id) => [id, facts.people.get(id)].filter(Boolean);

/** What changes for somebody, to be read before it is signed; where nothing does, `otherwise` is the key of what is said. */
export function preview(facts, after, id, purposes = undefined, otherwise = "sharing.nothing") {
  const texts = changeTexts(changesFor(facts, after, partiesOf(facts, id), purposes), facts);
  const changes = texts.some((one) => one.kind !== "stays");
  return html`<ul class="changes" aria-live="polite">
    ${changes ? nothing : html`<li>${t(otherwise)}</li>`}
    ${texts.map(({ kind, text }) => html`<li class=${kind}>${text}</li>`)}</ul>`;
}

class Form extends Part {
  static properties = { facts: { attribute: false }, names: { attribute: false }, effect: {}, chosen: {}, purpose: {},
    wantsSensitive: { attribute: false } };

  constructor() {
    super();
    /** @type {any} */
    this.facts = null;
    /** By id, of those who can be chosen. @type {Map<string, string>} */
    this.names = new Map();
    /** @type {"permit" | "deny"} */
    this.effect = "permit";
    this.chosen = "";
    /** For which somebody asked, where it is not the usual one. */
    this.purpose = "";
    /** Whether a clinician has requested the restricted documents and sensitive categories, or the compartments that a referral needs. @type {boolean | string[]} */
    this.wantsSensitive = false;
  }

  render() {
    const { facts, effect } = this;
    return html`<div @input=${() => this.requestUpdate()}>
      ${this.#who()}
      ${effect === "permit" ? html`${this.#what()}
        <label>${t("sharing.form.purpose")}
          <select name="purpose">${this.#purposes().map((one) => html`<option value=${one} ?selected=${one === this.purpose}>${begun(purposeText(one))}</option>`)}</select></label>
        <label>${t("sharing.form.until")}
          <select name="days">
            ${this.#lengths().map((one) => html`<option value=${one} ?selected=${one === USUAL_DAYS}>${lengthText(one * DAY_MS)}</option>`)}
            ${facts.capacity === "delegate" ? nothing
              : html`<option value="0">${t(facts.isOwn ? "sharing.form.forever" : "sharing.form.lease")}</option>`}
          </select></label>` : nothing}
      <h3>${t("sharing.form.effect")}</h3>
      ${this.#preview()}
      <p class="soft">${t("sharing.form.operators")}</p>
    </div>`;
  }

  #who() {
    // The page "Family and carers" gives access to relatives.
    const all = [...this.names].filter(([id]) => this.effect === "deny" || !this.facts.relatives.has(id)).sort(([, one], [, other]) => one.localeCompare(other));
    const options = (some) => some.map(([id, name]) => html`<option value=${id} ?selected=${id === this.chosen}>${name}</option>`);
    const { institutions = [], persons = [] } = Object.groupBy(all, ([id]) => (this.facts.people.get(id) || this.facts.relatives.has(id) ? "persons" : "institutions"));
    return html`<label>${t("sharing.form.who")}
      <select name="grantee" required>
        <option value="">${t("sharing.form.choose")}</option>
        <optgroup label=${t("sharing.form.institutions")}>${options(institutions)}</optgroup>
        ${persons.length ? html`<optgroup label=${t("sharing.form.persons")}>${options(persons)}</optgroup>` : nothing}
      </select></label>`;
  }

  // Sensitive classes stand apart, and none is chosen to begin with, unless they were requested.
  #what() {
    const { facts } = this;
    const box = (one, checked) => html`<label class="check"><input type="checkbox" name="compartment" value=${one} ?checked=${checked}>
      ${begun(whatText({ ...facts, isOwn: false }, [one]))}</label>`;
    const sensitive = facts.isOwn ? facts.compartments.filter((one) => !facts.general.includes(one)) : [];
    const isWanted = (one) => (Array.isArray(this.wantsSensitive) ? this.wantsSensitive.includes(one) : this.wantsSensitive);
    return html`<fieldset><legend>${t("sharing.form.what")}</legend>
      ${facts.general.map((one) => box(one, true))}
      <p class="soft">${t("sharing.form.letters")}</p>
      ${sensitive.length ? html`<details ?open=${sensitive.some(isWanted)}><summary>${t("sharing.form.sensitive")}</summary>
        ${this.wantsSensitive === true ? html`<p>${t("sharing.form.requested")}</p>` : nothing}
        ${sensitive.map((one) => box(one, isWanted(one)))}
        <p class="soft">${t("sharing.form.unsorted")}</p></details>` : nothing}
      ${this.wantsSensitive === true && !facts.isOwn ? html`<p>${t("sharing.form.requested.theirs")}</p>` : nothing}
    </fieldset>`;
  }

  #purposes = () => (this.facts.capacity === "delegate" ? OFFERED.slice(0, 1) : OFFERED);

  #lengths() {
    const { capacity, settings } = this.facts;
    return LENGTHS_DAYS.filter((one) => capacity !== "delegate" || one * DAY_MS <= settings.managed_consent_ms_max);
  }

  #preview() {
    const form = this.closest("form");
    const given = form && this.hasUpdated ? new FormData(form) : null;
    const id = given ? String(given.get("grantee")) : this.chosen;
    if (!given || !id) return html`<p class="soft">${t("sharing.form.first")}</p>`;
    const change = wanted(given, this.facts, this.effect);
    if (change.compartments?.length === 0) return html`<p class="soft">${t("sharing.form.none")}</p>`;
    return preview(this.facts, withConsent(this.facts, change, this.effect), id, change.purposes ?? undefined,
      `sharing.nothing.${this.effect}`);
  }

  firstUpdated() {
    this.requestUpdate(); // what is chosen to begin with stands in the form now
  }
}
customElements.define("cs-sharing-form", Form);
