// What the dialog asks for when a patient makes a link: for whom, what and until when; and below it what the link opens, anew
// with every choice.

import { html, nothing } from "lit";
import { standing } from "../../client/chart.js";
import { CLASSES } from "../../client/enrolment.js";
import { about, number, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { begun, untilText, whatText } from "./sharing-words.js";

const DAY_MS = 86_400_000;
/** A day, a week, a month. */
const LENGTHS_DAYS = [1, 7, 30];
const USUAL_DAYS = 7;
const NAME_CHARS_MAX = 60;

/**
 * @typedef {{classes: Record<string, string>, isOwn: boolean, nowMs: number, counts: Map<string, number>, name: string, termMs?: number}} Facts
 *   `counts` has how many records there are by their compartment, `name` what the patient is called
 */

/** @param {import("../../client/chart.js").Line[]} chart @returns {Map<string, number>} */
export function countsOf(chart) {
  const shown = new Set(standing(chart));
  const found = Map.groupBy(chart.filter((one) => shown.has(one.record)), (one) => one.compartment);
  return new Map([...found].map(([compartment, those]) => [compartment, those.length]));
}

/** What a filled-in form means, as `invite` of the client takes it. @param {FormData} given @param {Facts} facts */
export const wanted = (given, { nowMs, termMs = Infinity }) => ({
  label: String(given.get("label")).trim(), name: String(given.get("name")).trim(), compartments: given.getAll("compartment").map(String),
  until: Math.min(termMs, nowMs + Number(given.get("days")) * DAY_MS),
});

/** Returns a checkbox for each compartment. Only the general ones begin checked. @param {Facts} facts */
export function compartmentBoxes({ classes, counts }) {
  const box = (one) => html`<label class="check"><input type="checkbox" name="compartment" value=${one} ?checked=${classes[one] === "general"}>
    <span>${begun(whatText({ classes, isOwn: false }, [one]))} <span class="soft">(${number(counts.get(one) ?? 0)})</span></span></label>`;
  // Those with records in them come first.
  const order = (one) => CLASSES.indexOf(classes[one]) - (counts.get(one) ? CLASSES.length : 0);
  const all = Object.keys(classes).sort((one, other) => order(one) - order(other));
  const { general = [], sensitive = [] } = Object.groupBy(all, (one) => (classes[one] === "general" ? "general" : "sensitive"));
  return { general: general.map(box), sensitive: sensitive.map(box) };
}

class LinksForm extends Part {
  static properties = { facts: { attribute: false } };

  constructor() {
    super();
    /** @type {Facts} */
    this.facts = null;
  }

  render() {
    const { name } = this.facts;
    return html`<div @input=${() => this.requestUpdate()}>
      <label>${t("links.form.who")}<input name="label" maxlength=${NAME_CHARS_MAX} autocomplete="off" required></label>
      <label>${about(this.facts.isOwn, "links.form.name")}<input name="name" maxlength=${NAME_CHARS_MAX} autocomplete="name" required .defaultValue=${name.slice(0, NAME_CHARS_MAX)}></label>
      ${this.#what()}
      <fieldset><legend>${t("links.form.until")}</legend><div class="pick">
        ${LENGTHS_DAYS.map((one) => html`<label class="check"><input type="radio" name="days" value=${one} ?checked=${one === USUAL_DAYS}>
          ${t(`links.form.days.${one}`)}</label>`)}</div></fieldset>
      <h3>${t("links.form.effect")}</h3>
      ${this.#preview()}
    </div>`;
  }

  // Sensitive classes stand apart, and none is chosen to begin with.
  #what() {
    const { general, sensitive } = compartmentBoxes(this.facts);
    return html`<fieldset><legend>${t("sharing.form.what")}</legend>${general}
      ${sensitive.length ? html`<details><summary>${t("sharing.form.sensitive")}</summary>${sensitive}</details>` : nothing}</fieldset>`;
  }

  #preview() {
    const [form, { classes, counts }] = [this.closest("form"), this.facts];
    if (!form || !this.hasUpdated) return nothing;
    const { compartments, until } = wanted(new FormData(form), this.facts);
    if (!compartments.length) return html`<p class="soft">${t("sharing.form.none")}</p>`;
    const count = (those) => those.reduce((sum, one) => sum + (counts.get(one) ?? 0), 0);
    const closed = Object.keys(classes).filter((one) => classes[one] !== "general" && counts.get(one) && !compartments.includes(one));
    return html`<ul class="changes" aria-live="polite">
      <li class="opens">${t("links.opens", { what: whatText(this.facts, compartments), until: untilText(until), records: t("access.records", { count: count(compartments) }) })}</li>
      ${closed.length ? html`<li class="closes">${t("links.closed", { count: count(closed) })}
        ${closed.some((one) => classes[one] === "restricted") ? t("links.closed.letters") : nothing}</li>` : nothing}
      <li class="stays">${t("links.stays")}</li></ul>`;
  }

  // A link to nothing is none.
  updated() {
    /** @type {NodeListOf<HTMLInputElement>} */
    const boxes = this.querySelectorAll("input[name=compartment]");
    boxes[0]?.setCustomValidity([...boxes].some((one) => one.checked) ? "" : t("sharing.form.none"));
  }

  firstUpdated() {
    this.requestUpdate(); // what is chosen to begin with stands in the form now
  }
}
customElements.define("cs-links-form", LinksForm);
