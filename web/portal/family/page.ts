// *Family and carers*: `#/family` lists the people, `#/family/code` shows the user's code, and `#/family/add` adds a person.

import { html, nothing, type TemplateResult } from "lit";
import { isBlocked } from "../../client/blocks.ts";
import { partyOf } from "../../client/identities.ts";
import { consents, revoke } from "../../client/consents.js";
import { type Relation, type Representative, dismissRepresentative, personCode, removeExecutor, representativesOf } from "../../client/family.ts";
import { classesBy } from "../pages/sharing-facts.js";
import { untilText, whatText } from "../pages/sharing-words.js";
import { Page } from "../parts/page.js";
import { NAME_CHARS_MAX, choosePersonName, peopleChanges, personName } from "../parts/people.ts";
import { qr } from "../parts/qr.js";
import { name, sentence } from "../parts/sentence.js";
import { sign } from "../parts/sign.js";
import { backLink } from "../parts/summary.ts";
import { calledHere } from "../parts/whose.js";
import "./add-form.ts";
import { personLink, scannedPerson } from "./person-fields.ts";
import { refreshRelations } from "./relations.ts";
import { t } from "./texts.ts";

type Consent = Awaited<ReturnType<typeof consents>>[number];

class FamilyPage extends Page {
  #relatives: Consent[] = [];
  #representatives: Representative[] = [];
  #blocked = new Set<string>();
  #relations: Relation[] = [];
  #classes: Record<string, string> = {};
  #nowMs = 0;
  /** The listed people who have patient accounts. Only this device knows their names. */
  #patients = new Set<string>();

  override connectedCallback(): void {
    super.connectedCallback();
    peopleChanges.addEventListener("change", this.#showNames);
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    peopleChanges.removeEventListener("change", this.#showNames);
  }

  /** The switcher may learn a name from a chart after this page has loaded. */
  #showNames = (): void => this.requestUpdate();

  override async load(): Promise<void> {
    const { session, patient } = this;
    if (this.path[0] === "code") return;
    const [granted, representatives, relations, classes, { timeMs }] = await Promise.all([consents(session, patient), representativesOf(session, patient),
      this.isOwn ? refreshRelations(session) : [], classesBy(session, patient), session.stateAt("identity", patient)]);
    const permits = granted.filter((one) => one.effect === "permit" && one.grantee && ["active", "pending"].includes(one.standing));
    const people = [...new Set([...permits.map((one) => one.grantee), ...representatives.map((one) => one.identity)])];
    const identities = await Promise.all(people.map((id) => partyOf(session, id)));
    this.#patients = new Set(people.filter((_, at) => identities[at]?.kind === "patient"));
    const blocks = await Promise.all(representatives.map(({ identity }) => isBlocked(session, identity, patient)));
    this.#blocked = new Set(representatives.filter((_, index) => blocks[index]).map(({ identity }) => identity));
    this.#relatives = permits.filter((one) => this.#patients.has(one.grantee));
    [this.#representatives, this.#relations, this.#classes, this.#nowMs] = [representatives, relations, classes, timeMs];
  }

  override view(): unknown {
    if (this.path[0] === "code") return this.#code();
    if (this.path[0] === "add") return this.#add();
    const rows = [...this.#representatives.map((one) => this.#representative(one)), ...this.#relatives.map((one) => this.#relative(one))];
    return html`<div class="buttons first"><a class="button" href="#/family/add">${t("family.add")}</a>
        ${this.isOwn ? html`<a class="button second" href="#/family/code">${t("family.code")}</a>` : nothing}</div>
      <h2>${t("family.people")}</h2>
      ${rows.length ? html`<ul class="rows family-people">${rows}</ul>` : html`<p class="soft">${t("family.people.none")}</p>`}
      ${this.#relations.length ? html`<h2>${t("family.relations")}</h2>
        <ul class="rows family-relations">${this.#relations.map((one) => this.#relation(one))}</ul>` : nothing}`;
  }

  #code(): TemplateResult {
    const code = personCode(this.session.identity);
    return html`${backLink("#/family", t("family.back"))}
      <section class="handing"><div><h2>${t("family.code.title")}</h2><p>${t("family.code.how")}</p>
        <p class="code person-code">${code}</p><p class="soft">${t("family.code.safe")}</p></div>
        ${qr(personLink({ code, name: this.session.wallet.label }), t("family.code.qr"))}</section>`;
  }

  #add(): TemplateResult {
    const { session, patient } = this;
    const termMs = this.isOwn ? null : Number(this.#representatives.find((one) => one.identity === session.identity)?.not_after ?? 0);
    const scanned = this.path[1] ? scannedPerson(location.hash) : { code: "", name: "" };
    return html`${backLink("#/family", t("family.back"))}<h2>${t("family.add")}</h2>
      <cs-family-add .context=${{ session, patient, classes: this.#classes, nowMs: this.#nowMs, termMs, scanned }}
        @added=${() => location.replace("#/family")}></cs-family-add>`;
  }

  #relative({ consent, grantee, compartments, until }: Consent): TemplateResult {
    const what = whatText({ classes: this.#classes, isOwn: this.isOwn }, compartments);
    const text = (): unknown => sentence("links.may", { who: name(this.session, grantee), what, until: untilText(until) });
    return this.#row(grantee, text, () => revoke(this.session, consent));
  }

  #representative({ identity, capacity, not_after: until }: Representative): TemplateResult {
    const { session, patient } = this;
    // The managing institution keeps the chart, but as a delegate it is suspended like any other.
    const key = this.#blocked.has(identity) ? "family.is.blocked" : `family.is.${capacity}`;
    const text = (): unknown => sentence(key, { who: name(session, identity), until: untilText(until) });
    return this.#row(identity, text, this.isOwn ? () => dismissRepresentative(session, patient, identity) : null);
  }

  #row(id: string, text: () => unknown, remove: (() => Promise<unknown>) | null): TemplateResult {
    const canRename = this.#patients.has(id) && id !== this.session.identity;
    return html`<li class="act"><p>${text()}</p><div class="acts">
      ${canRename ? html`<button class="quiet" @click=${() => this.#rename(id)}>${t("family.rename")}</button>` : nothing}
      ${remove ? html`<button class="quiet" @click=${() => this.#confirm("family.remove", text(), remove)}>${t("family.remove")}</button>` : nothing}</div></li>`;
  }

  #relation({ patient, roles: [role] }: Relation): TemplateResult {
    const { session } = this;
    const text = t(`family.acting.${role}`, { name: calledHere(session, patient) });
    const resign = (): Promise<unknown> => (role === "executor" ? removeExecutor(session, patient) : dismissRepresentative(session, patient, session.identity));
    const open = (): void => {
      this.dispatchEvent(new CustomEvent("patient", { detail: patient, bubbles: true }));
      location.hash = role === "delegate" ? "#/sharing" : "#/home";
    };
    return html`<li class="act"><p>${text}</p><div class="acts"><button class="quiet" @click=${open}>${t("family.switch")}</button>
      ${role === "relative" ? nothing : html`<button class="quiet" @click=${() => this.#confirm("family.resign", text, resign)}>${t("family.resign")}</button>`}</div></li>`;
  }

  async #confirm(key: string, text: unknown, act: () => Promise<unknown>): Promise<void> {
    if (await sign({ title: t(key), button: t(key), danger: true, shows: html`<p>${text}</p><p>${t(`${key}.effect`)}</p>`, act })) await this.reload();
  }

  async #rename(id: string): Promise<void> {
    const isRenamed = await sign({ title: t("family.rename"), button: t("family.rename.save"),
      shows: html`<label>${t("whose.called")}<input name="name" maxlength=${NAME_CHARS_MAX} autocomplete="off" .value=${personName(this.session, id)}></label>`,
      act: (given: FormData) => choosePersonName(this.session, id, String(given.get("name")).trim()) });
    if (isRenamed) await this.reload();
  }
}
customElements.define("cs-family", FamilyPage);
