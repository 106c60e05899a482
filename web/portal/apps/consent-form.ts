// The form on which a patient chooses what an app may read and for how long, or declines its request.

import { html, nothing, type TemplateResult } from "lit";
import type { Session } from "../../client/session.js";
import { compartmentBoxes, type Facts } from "../pages/links-form.js";
import { untilText, whatText } from "../pages/sharing-words.js";
import { has, listed, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import { name, sentence } from "../parts/sentence.js";
import { sign } from "../parts/sign.js";
import { type AppRequest, approve, type Choice, decline } from "./requests.ts";

const HOUR_MS = 3_600_000;
/** The first duration is a single visit. The others need `offline_access`, and the ledger allows at most 90 days. */
const DURATIONS_HOURS = [1, 7 * 24, 30 * 24, 90 * 24];
const DEFAULT_HOURS = 30 * 24;

/** Describes a scope. A category has its own label only for its own type, because the label does not name the type. */
function choiceText({ type, restriction }: Choice): string {
  const whole = has(`apps.type.${type}`) ? t(`apps.type.${type}`) : type.startsWith("__") ? t("apps.permission", { name: type.slice(2) }) : type;
  if (!restriction) return whole;
  const key = `apps.category.${type}.${/^category=(?:[^&,|]*\|)?([\w-]+)$/.exec(restriction)?.[1]}`;
  return has(key) ? t(key) : t("apps.restricted", { type: whole, restriction });
}

class ConsentForm extends Part {
  static properties = { session: { attribute: false }, request: { attribute: false }, facts: { attribute: false }, refusal: { state: true } };

  declare session: Session;
  declare request: AppRequest;
  declare facts: Facts;
  declare refusal: unknown;
  /** The scopes whose boxes the patient has changed. A requested scope begins checked, and a narrower one unchecked. */
  #changed = new Map<string, boolean>();

  #isChecked = (choice: Choice): boolean => this.#changed.get(choice.scope) ?? this.request.choices.includes(choice);
  #chosen = (choices: Choice[]): Choice[] => choices.flatMap((one) => (this.#isChecked(one) ? [one] : this.#chosen(one.narrower)));

  override render(): unknown {
    const { name: app, host, offline, choices } = this.request;
    const isEmpty = choices.length > 0 && !this.#chosen(choices).length;
    return html`<form class="app-consent" @submit=${(event: SubmitEvent) => this.#confirm(event)}>
      <h2>${t("apps.request", { app })}</h2>
      <p>${t("apps.request.host", { host })}</p>
      ${choices.length ? html`<fieldset><legend>${t("apps.form.what")}</legend>
        <p class="soft">${t("apps.form.what.hint")}</p>${choices.map((one) => this.#choice(one))}</fieldset>
        <fieldset><legend>${t("apps.form.sensitive")}</legend><p class="soft">${t("apps.form.sensitive.hint")}</p>
          <details><summary>${t("sharing.form.sensitive")}</summary>${compartmentBoxes(this.facts).sensitive}</details></fieldset>` : nothing}
      ${offline ? html`<fieldset><legend>${t("links.form.until")}</legend><div class="pick">${DURATIONS_HOURS.map((hours) => html`
        <label class="check"><input type="radio" name="hours" value=${hours} ?checked=${hours === DEFAULT_HOURS}>${t(`apps.form.hours.${hours}`)}</label>`)}
        </div><p class="soft">${t("apps.form.offline")}</p></fieldset>` : html`<p>${t("apps.form.once")}</p>`}
      <h3>${t("apps.notes")}</h3>
      <ul><li>${this.#institutionNote()}</li><li>${t("apps.notes.own")}</li><li>${t("apps.notes.read")}</li>
        <li>${t("apps.notes.copies")}</li></ul>
      <p role="status">${isEmpty ? t("apps.form.empty") : nothing}</p>
      <cs-refusal .error=${this.refusal}></cs-refusal>
      <div class="buttons"><button ?disabled=${isEmpty}>${t("apps.continue")}</button>
        <button type="button" class="second" @click=${() => this.#decline()}>${t("apps.decline")}</button></div>
    </form>`;
  }

  #institutionNote = (): unknown => sentence("apps.notes.institution", { institution: name(this.session, this.request.institution) });

  #choice(choice: Choice): TemplateResult {
    const isChecked = this.#isChecked(choice);
    const toggle = (): void => {
      this.#changed.set(choice.scope, !isChecked);
      this.requestUpdate();
    };
    return html`<label class="check"><input type="checkbox" .checked=${isChecked} @change=${toggle}>${choiceText(choice)}</label>
      ${isChecked || !choice.narrower.length ? nothing : html`<div class="narrower" role="group"
        aria-label=${t("apps.form.narrower", { what: choiceText(choice) })}>${choice.narrower.map((one) => this.#choice(one))}</div>`}`;
  }

  async #confirm(event: SubmitEvent): Promise<void> {
    event.preventDefault();
    const { session, request, facts } = this;
    const form = new FormData(event.target as HTMLFormElement);
    const hours = Number(form.get("hours") ?? DURATIONS_HOURS[0]);
    const chosen = this.#chosen(request.choices);
    const general = Object.keys(facts.classes).filter((one) => facts.classes[one] === "general");
    const approval = {
      scopes: [...new Set(chosen.map((one) => one.scope)), ...(hours === DURATIONS_HOURS[0] ? [] : ["offline_access"])],
      compartments: [...general, ...form.getAll("compartment").map(String)],
      until: facts.nowMs + hours * HOUR_MS,
    };
    const until = hours === DURATIONS_HOURS[0] ? t("apps.one-hour") : untilText(approval.until);
    let next: string | null = null;
    const isApproved = await sign({
      title: t("apps.request", { app: request.name }), button: t("apps.allow"),
      shows: html`<p>${t("links.may", { who: request.name, what: whatText(facts, approval.compartments), until })}</p>
        <p>${chosen.length ? t("apps.confirm.types", { types: listed(chosen.map(choiceText)) }) : t("apps.confirm.none")}</p>
        <p>${this.#institutionNote()}</p>`,
      act: async () => (next = await approve(session, request, approval)),
    });
    if (isApproved) this.#leave(next);
  }

  async #decline(): Promise<void> {
    try {
      this.#leave(await decline(this.request));
    } catch (error) {
      this.refusal = error;
    }
  }

  /** Returns to the app, or tells the page that the request has expired. */
  #leave(next: string | null): void {
    if (next) location.replace(next);
    else this.dispatchEvent(new Event("expired"));
  }
}
customElements.define("cs-app-consent", ConsentForm);
