// Who may read the records: what the patient decided, what the network's rules allow beside that, and how both are changed.
// `#/sharing/block/<id>` and `#/sharing/allow/<id>/<purpose>` come with the question for somebody already open.
// `…/<purpose>/sensitive` also selects the restricted documents and sensitive categories. `…/<purpose>/<id>-<id>` selects only those compartments.

import { html, nothing } from "lit";
import { isShared } from "../../client/choices.ts";
import { deny, grant, revoke } from "../../client/consents.js";
import { dismiss } from "../../client/guests.js";
import { setPreferences } from "../../client/preferences.js";
import "../exchange/choice-panel.ts";
import { listed, t } from "../parts/language.js";
import { linkedAccountsWarning } from "../parts/linked-accounts.ts";
import { calledText, nameOf } from "../parts/names.js";
import { Page } from "../parts/page.js";
import { purposeText } from "../parts/purposes.js";
import { name, sentence } from "../parts/sentence.js";
import { factsOf } from "./sharing-facts.js";
import { preview, wanted } from "./sharing-form.js";
import { signWithReceipt } from "./sharing-receipt.ts";
import { consentText, lengthText, untilText, whatText } from "./sharing-words.js";

class Sharing extends Page {
  async load() {
    const [act, id = "", purpose = "", extent = ""] = this.path;
    const isAsked = ["allow", "block"].includes(act) && /^[0-9a-f]{32}$/.test(id);
    this.facts = await factsOf(this.session, this.patient, isAsked ? [id] : []);
    const others = [...this.facts.people.keys()].filter((one) => one !== this.patient);
    const named = await Promise.all(others.map((one) => nameOf(this.session, one)));
    this.names = new Map(others.map((one, i) => [one, calledText(named[i])]));
    if (!isAsked) return;
    this.path = [];
    history.replaceState(null, "", "#/sharing"); // or going back would ask again
    this.#decide(act === "allow" ? "permit" : "deny", id, purpose, extent === "sensitive" || /^[0-9a-f-]{32,}$/.test(extent) && extent.split("-"));
  }

  view() {
    const standing = this.facts.consents.filter((one) => one.standing === "active" || one.standing === "pending");
    const over = this.facts.consents.filter((one) => !standing.includes(one));
    const [allowed, blocked] = ["permit", "deny"].map((effect) => standing.filter((one) => one.effect === effect));
    return html`
      <cs-choice-panel .session=${this.session} .patient=${this.patient} .facts=${this.facts} .changed=${() => this.reload("[data-rule=choice]")}></cs-choice-panel>
      <div class="buttons first">
        <button @click=${() => this.#decide("permit")}>${t("sharing.allow")}</button>
        <button class="second" @click=${() => this.#decide("deny")}>${t("sharing.block")}</button>
      </div>
      <h2>${t("sharing.allowed")}</h2>
      ${this.#consents(allowed, "sharing.allowed.none", "sharing.revoke")}
      ${blocked.length ? html`<h2>${t("sharing.blocked")}</h2><p class="soft">${t("sharing.blocked.limit")}</p>${this.#consents(blocked, "", "sharing.unblock")}` : nothing}
      ${this.#rules()}
      ${over.length ? html`<details><summary>${t("sharing.over", { count: over.length })}</summary>
        <ul class="rows">${over.reverse().map((one) => html`<li class="soft" data-consent=${one.consent}>${this.#sentence(one)} ${t(`sharing.over.${one.standing}`)}</li>`)}</ul>
      </details>` : nothing}`;
  }

  #consents(consents, none, change) {
    if (!consents.length) return html`<p class="soft">${t(none)}</p>`;
    return html`<ul class="rows">${consents.map((one) => html`<li class="act" data-consent=${one.consent}><p>${this.#sentence(one)}</p>
      <button class="quiet" @click=${() => this.#revoke(one, change)}>${t(change)}</button></li>`)}</ul>`;
  }

  #isGuest = ({ grantee }) => this.facts.guests.has(grantee);

  #sentence(consent) {
    if (this.#isGuest(consent) || (consent.effect === "permit" && this.facts.relatives.has(consent.grantee))) {
      return sentence("links.may", { who: name(this.session, consent.grantee), what: whatText(this.facts, consent.compartments), until: untilText(consent.until) });
    }
    const { key, ...values } = consentText(consent, this.facts);
    if (key === "sharing.deny.all" && !consent.grantee) return sentence("choice.deny.everybody", values);
    return sentence(key, { ...values, who: consent.grantee ? name(this.session, consent.grantee) : t("sharing.everybody") });
  }

  #rules() {
    const { treatments, mandates, preferences, settings, isOwn, optOut, rule, providers } = this.facts;
    const policy = settings.policy_purposes;
    const emergency = settings.second_person ? "sharing.emergency" : "sharing.emergency.alone";
    const key = (one) => (isOwn ? one : `${one}.theirs`);
    return html`
      <h2>${t("sharing.rules")}</h2>
      <p class="soft">${t(isOwn ? "sharing.rules.why" : "sharing.rules.theirs")}</p>
      <ul class="rows">
        ${policy.length ? html`<li class="act" data-rule="policy"><div>
          <p>${t(key(preferences.opt_out ? "sharing.policy.out" : optOut ? "choice.policy.closed" : rule ? "choice.policy" : "sharing.policy"), { why: listed(policy.map(purposeText)) })}</p>
          ${optOut ? nothing : treatments.filter((one) => providers?.includes(one.institution) ?? true).map((one) => html`<p>${sentence(key("sharing.treats"),
            { who: name(this.session, one.institution), until: untilText(one.until) })}
            ${isOwn ? html`<button class="link" @click=${() => this.#endTreatment(one)}>${t("sharing.treats.end")}</button>` : nothing}</p>`)}</div>
          ${isOwn && (!rule || preferences.opt_out) ? this.#choice("opt_out", preferences.opt_out) : nothing}</li>` : nothing}
        ${this.facts.researchByOptOut ? html`<li class="act" data-rule="research">
          <p>${t(key(preferences.opt_out ? "sharing.research.out" : "sharing.research"))}</p>
          ${isOwn ? this.#choice("opt_out", preferences.opt_out) : nothing}</li>` : nothing}
        <li class="act"><p>${t(key(preferences.emergency_deny ? "sharing.emergency.out" : emergency),
            { long: lengthText(settings.glass_ms_max), review: lengthText(settings.review_ms) })}</p>
          ${isOwn ? this.#choice("emergency_deny", preferences.emergency_deny) : nothing}</li>
        ${settings.emergency_summaries ? html`<li class="act"><p>${t(preferences.summary_opt_out ? "sharing.summary.out" : "sharing.summary")}</p>
          ${isOwn ? this.#choice("summary_opt_out", preferences.summary_opt_out) : nothing}</li>` : nothing}
        ${mandates.map((one) => html`<li><p>${sentence("sharing.mandate", { who: name(this.session, one.reader),
          issuer: name(this.session, one.issuer), until: untilText(one.not_after) })}</p></li>`)}
        <li><p>${t("sharing.own")}</p></li>
      </ul>`;
  }

  #choice(which, isOut) {
    return html`<button class="quiet" data-rule=${which} @click=${() => this.#prefer(which, !isOut)}>${t(`sharing.${which}.${isOut ? "back" : "refuse"}`)}</button>`;
  }

  /** @param {"permit" | "deny"} effect @param {boolean | string[]} wantsSensitive */
  async #decide(effect, id = "", purpose = "", wantsSensitive = false) {
    const title = t(effect === "permit" ? "sharing.allow" : "sharing.block");
    const { facts, patient, session } = this;
    const linked = effect === "deny" ? await linkedAccountsWarning(session, patient, "block") : nothing;
    let consent = "";
    const done = await signWithReceipt({ title, button: t(`sharing.sign.${effect}`), danger: effect === "deny",
      shows: html`<cs-sharing-form .facts=${facts} .names=${this.names} .effect=${effect} .chosen=${id} .purpose=${purpose}
        .wantsSensitive=${wantsSensitive}></cs-sharing-form>
        ${effect === "deny" ? html`<p class="soft">${t("sharing.block.limits")}</p>${linked}` : nothing}`,
      act: async (given) => {
        const { compartments, ...change } = wanted(given, facts, effect);
        consent = await (effect === "permit" ? grant(session, { ...change, compartments, patient }) : deny(session, { ...change, patient }));
      } });
    if (done) this.reload(`[data-consent="${consent}"]`);
  }

  async #revoke(consent, change) {
    const { facts, session } = this;
    const after = { ...facts, consents: facts.consents.filter((one) => one !== consent) };
    const withheld = consent.grantee ? nothing : await import("../withholding/dialogs.ts").then(({ recordsUnder }) => recordsUnder(this, consent.consent)).catch(() => nothing);
    const act = async () => {
      if (consent.effect === "deny") await session.requireQuorum(); // Lifting a block is no restriction, although it is a revocation.
      return facts.ownGuests.has(consent.grantee) ? dismiss(session, consent.grantee, this.patient) : revoke(session, consent.consent);
    };
    await this.#sign({ title: t(change), button: t(change), act,
      shows: html`<p>${this.#sentence(consent)}</p><h3>${t("sharing.form.effect")}</h3>
        ${consent.grantee ? preview(facts, after, consent.grantee, consent.purposes ?? undefined) : withheld}` }, `[data-consent="${consent.consent}"]`);
  }

  async #endTreatment(treatment) {
    const { facts, session } = this;
    const after = { ...facts, treatments: facts.treatments.filter((one) => one !== treatment) };
    await this.#sign({ title: t("sharing.treats.end"), button: t("sharing.treats.end"),
      act: () => session.act("treatment.end", { relationship: treatment.relationship }),
      shows: html`<p>${name(session, treatment.institution)}</p>${preview(facts, after, treatment.institution)}` }, "[data-rule=policy]");
  }

  async #prefer(which, isOut) {
    const { facts, session } = this;
    const after = { ...facts, optOut: isOut || !isShared(facts.choices, facts.rule) };
    const button = t(`sharing.${which}.${isOut ? "refuse" : "back"}`);
    const readers = which === "opt_out" ? [...new Set(facts.treatments.map((one) => one.institution))] : [];
    await this.#sign({ title: t(`sharing.${which}.title`), button, act: () => setPreferences(session, { [which]: isOut }),
      shows: html`<p>${t(which === "opt_out" && !isOut && after.optOut ? "choice.policy.closed" : `sharing.${which}.${isOut ? "refuse" : "back"}.means`)}</p>
        ${which === "opt_out" && facts.researchByOptOut ? html`<p>${t(isOut ? "sharing.research.out" : "sharing.research")}</p>` : nothing}
        ${readers.map((one) => html`<p>${name(session, one)}</p>${preview(facts, after, one)}`)}` }, `[data-rule=${which}]`);
  }

  async #sign(what, changed) {
    if (await signWithReceipt(what)) this.reload(changed);
  }
}
customElements.define("cs-sharing", Sharing);
