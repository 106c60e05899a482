// <cs-choice-panel> shows a patient her choice about sharing and her links to other providers, and lets her change both.

import { html, nothing } from "lit";
import { choose, type Decision } from "../../client/choices.ts";
import { FOREVER } from "../../client/codec.js";
import { Refused } from "../../client/refused.js";
import { newId, type Session } from "../../client/session.js";
import { type SharingData, sharingData } from "../export/members.ts";
import type { Known } from "../pages/sharing-facts.js";
import { signWithReceipt } from "../pages/sharing-receipt.ts";
import { day } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { name, sentence } from "../parts/sentence.js";
import { choiceOrigin } from "./choice-words.ts";
import { about, t } from "./texts.ts";

type Link = SharingData["links"][number];

class ChoicePanel extends Part {
  static override properties = { facts: { attribute: false }, data: { state: true } };
  declare session: Session;
  declare patient: string;
  declare facts: Known;
  declare changed: () => unknown;
  declare data: SharingData | "failed" | undefined;

  override connectedCallback(): void {
    super.connectedCallback();
    if (this.facts.isOwn && this.facts.rule) void this.#loadLinks();
  }

  /** The holder learns of an ended link a moment after the ledger, so this asks the ledger too. */
  async #loadLinks(): Promise<void> {
    const { session } = this;
    try {
      const data = await sharingData(session);
      const erasures = await Promise.all(data.links.map((link) => session.state("erasure", link.end)));
      const links = data.links.filter((_, index) => erasures[index]?.requested_by !== session.identity);
      this.data = data.isComplete ? { ...data, links } : "failed";
    } catch {
      this.data = "failed";
    }
  }

  override render(): unknown {
    const { choices, rule, preferences, isOwn, capacity } = this.facts;
    const choice = choices.copied ?? choices.own;
    if (!rule && !choice) return nothing;
    const state = preferences.opt_out ? "refused" : choice?.decision ?? "unasked";
    const mayChoose = !preferences.opt_out && (isOwn || (capacity === "guardian" && !this.#hasOwnRefusal));
    return html`<section class="card choice-panel" data-rule="choice"><h2>${t("choice.title")}</h2>
      <p><b>${about(isOwn, `choice.${state}`)}</b>
        ${preferences.opt_out ? about(isOwn, "choice.preference") : choice ? choiceOrigin(this.session, choices, isOwn) : nothing}</p>
      <p>${about(isOwn, `choice.means.${state === "unasked" ? rule?.default : state}`)}</p>
      ${state === "refused" ? nothing : html`<p>${t("choice.letters")}</p>`}
      ${rule ? html`<details><summary>${t("choice.providers", { count: rule.providers.length })}</summary>
        <ul>${rule.providers.map((provider) => html`<li>${name(this.session, provider)}</li>`)}</ul></details>` : nothing}
      <p class="soft">${t("sharing.form.operators")}</p>
      ${mayChoose ? html`<div class="buttons">
        ${state === "agreed" ? nothing : html`<button @click=${() => this.#choose("agreed")}>${t("choice.agree")}</button>`}
        ${state === "refused" && !choices.copied ? nothing : html`<button class="second" @click=${() => this.#choose("refused")}>${t("choice.refuse")}</button>`}
        ${this.#hideButton(state)}</div>` : nothing}
      ${isOwn && rule ? this.#links() : nothing}</section>`;
  }

  /** Only the patient's key lifts a refusal that she has made with it. */
  get #hasOwnRefusal(): boolean {
    const choice = this.facts.choices.copied ?? this.facts.choices.own;
    return choice?.decision === "refused" && choice.method === "key";
  }

  get #isHidden(): boolean {
    return this.facts.consents.some(({ standing, provisions }) => standing === "active" && provisions.length === 1 &&
      provisions[0].effect === "deny" && !provisions[0].conditional && provisions[0].actors === null && provisions[0].compartments === null &&
      (provisions[0].purposes?.includes("TREAT") ?? true));
  }

  #hideButton(state: string): unknown {
    const { data } = this;
    if (typeof data !== "object" || state === "refused" || this.#isHidden) return nothing;
    return html`<button class="second" @click=${() => this.#hide(data)}>${t("choice.hide")}</button>`;
  }

  #links(): unknown {
    const { data, session } = this;
    if (!data) return html`<p class="busy">${t("shell.loading")}</p>`;
    if (data === "failed") return html`<p>${t("choice.links.unknown")} <button class="link" @click=${() => this.#loadLinks()}>${t("shell.again")}</button></p>`;
    return html`${this.#isHidden ? html`<p><b>${sentence("choice.hidden", { who: name(session, data.holder) })}</b></p>` : nothing}
      ${data.links.length ? html`<h3>${t("choice.links")}</h3><ul class="rows">${data.links.map((link) => html`<li class="act">
        <p>${sentence("choice.link", { holder: name(session, data.holder), who: name(session, link.provider), date: day(link.time_ms) })}</p>
        <button class="quiet" @click=${() => this.#unlink(link)}>${t("choice.unlink")}</button></li>`)}</ul>` : nothing}`;
  }

  async #choose(decision: Decision): Promise<void> {
    const { session, patient, facts: { isOwn } } = this;
    const button = t(decision === "agreed" ? "choice.agree" : "choice.refuse");
    await this.#sign({ title: button, button,
      shows: html`<p>${about(isOwn, `choice.means.${decision}`)}</p>${decision === "agreed" ? html`<p>${t("choice.letters")}</p>` : nothing}
        <p>${about(isOwn, "choice.everywhere")}</p>
        ${decision === "refused" ? html`<p>${t("choice.endsPermits")}</p>
          <label class="check"><input type="checkbox" name="keep">${about(isOwn, "choice.keep")}</label>` : nothing}`,
      act: (given: FormData) => choose(session, decision, { patient, keepsPermits: given.has("keep") }) });
  }

  /** Unlike a refusal, a denial is never announced. The links must end too, or it would also apply to her other accounts. */
  async #hide({ holder, links }: SharingData): Promise<void> {
    const { session, patient } = this;
    const consent = newId();
    const denial = { depth: 0, effect: "deny", actors: null, purposes: ["TREAT"], compartments: null, not_before: 0, not_after: FOREVER, conditional: false };
    await this.#sign({ title: t("choice.hide"), button: t("choice.hide.sign"),
      shows: html`<p>${sentence("choice.hide.means", { who: name(session, holder) })}</p><p>${t("choice.hide.limits")}</p>
        ${links.length ? html`<p>${t("choice.hide.links")}</p>` : nothing}`,
      act: async () => {
        if (links.length) await session.requireQuorum(); // A link cannot end during an outage.
        if (!(await session.state("consent", consent))) await session.act("consent.grant", { consent, patient, provisions: [denial], transferable: false });
        for (const link of links) await this.#endLink(link);
      } });
  }

  async #unlink(link: Link): Promise<void> {
    await this.#sign({ title: t("choice.unlink"), button: t("choice.unlink"), act: () => this.#endLink(link),
      shows: html`<p>${sentence("choice.unlink.means", { who: name(this.session, link.provider) })}</p><p>${t("choice.unlink.wrong")}</p>` });
  }

  /** Requests the erasure of the record that holds a link, unless an earlier attempt has done so. */
  async #endLink({ record, end }: Link): Promise<void> {
    const { session, patient, data } = this;
    if (await session.state("erasure", end)) return;
    // The holder names the record, and must not make her erase another author's.
    const isHolders = typeof data === "object" && (await session.state("record", record))?.author === data.holder;
    if (!isHolders) throw new Refused("links.incomplete", "the hospital has not recorded this link yet");
    await session.act("erasure.request", { erasure: end, patient, records: [record], compartment: null, epoch: null, basis: "no-longer-needed" });
  }

  async #sign(dialog: Parameters<typeof signWithReceipt>[0]): Promise<void> {
    if (await signWithReceipt(dialog)) this.changed();
  }
}
customElements.define("cs-choice-panel", ChoicePanel);
