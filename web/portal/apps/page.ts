// `#/apps` lists the apps that a patient has allowed, and `#/apps/<request>` asks the patient to decide on an app's request.

import { html, nothing, type TemplateResult } from "lit";
import { accessLog } from "../../client/access-log.js";
import { chartOf } from "../../client/chart.js";
import { classesOf } from "../../client/enrolment.js";
import { dismiss, type Invitation } from "../../client/guests.js";
import { type Access, accesses, visits } from "../pages/access-lines.js";
import { countsOf, type Facts } from "../pages/links-form.js";
import { untilText, whatText } from "../pages/sharing-words.js";
import { invited, isApp } from "../parts/guests.js";
import { addTexts, t } from "../parts/language.js";
import { verified, when } from "../parts/marks.js";
import { Page } from "../parts/page.js";
import { name, sentence } from "../parts/sentence.js";
import { sign } from "../parts/sign.js";
import "./consent-form.ts";
import { type AppRequest, findRequest } from "./requests.ts";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

addTexts({ en, de });

class AppsPage extends Page {
  #facts!: Facts;
  #request: AppRequest | null = null;
  #apps: Invitation[] = [];
  #accesses: Access[] = [];

  override async load(): Promise<void> {
    const { session, path: [requestId] } = this;
    const [classes, { timeMs }] = await Promise.all([classesOf(session), session.stateAt("identity", session.identity)]);
    this.#facts = { classes, isOwn: true, nowMs: timeMs, name: "", counts: new Map() };
    if (requestId) {
      const [request, chart] = await Promise.all([findRequest(requestId), chartOf(session)]);
      [this.#request, this.#facts.counts] = [request, countsOf(chart)];
    } else {
      const [guests, log] = await Promise.all([invited(session), accessLog(session)]);
      [this.#apps, this.#accesses] = [guests.filter(isApp).toReversed(), accesses(log.lines)];
    }
  }

  override view(): unknown {
    if (!this.path[0]) return this.#list();
    if (!this.#request) return html`<p class="expired">${t("apps.request.expired")}</p>`;
    return html`<cs-app-consent .session=${this.session} .request=${this.#request} .facts=${this.#facts}
      @expired=${() => this.reload(".expired")}></cs-app-consent>`;
  }

  #list(): TemplateResult {
    const { active = [], past = [] } = Object.groupBy(this.#apps, (one) => (one.standing === "active" ? "active" : "past"));
    return html`<h2>${t("apps.active")}</h2>
      ${active.length ? html`${verified(this.#facts.nowMs)}<ul class="rows">${active.map((one) => html`<li class="act">
        <div><p id="app-${one.guest}">${this.#access(one)}</p>${this.#usage(one)}</div>
        <div class="acts"><button class="quiet" aria-describedby="app-${one.guest}" @click=${() => this.#revoke(one)}>${t("apps.revoke")}</button></div></li>`)}</ul>`
        : html`<p class="soft">${t("apps.none")}</p>`}
      ${past.length ? html`<details><summary>${t("apps.past", { count: past.length })}</summary><ul class="rows">${past.map((one) => html`
        <li data-guest=${one.guest}><p>${sentence("apps.ended", { who: name(this.session, one.guest), date: new Date(one.until) })}</p>
          ${this.#usage(one)}</li>`)}</ul></details>` : nothing}`;
  }

  #access = ({ guest, compartments, until }: Invitation): unknown =>
    sentence("links.may", { who: name(this.session, guest), what: whatText(this.#facts, compartments), until: untilText(until) });

  #usage({ guest, madeMs }: Invitation): TemplateResult {
    const [last] = visits(this.#accesses, guest);
    return html`<small class="soft">${t("apps.allowed")} ${when(madeMs)}. ${last ? html`${t("apps.last")} ${when(last)}.` : t("apps.unused")}</small>`;
  }

  async #revoke(app: Invitation): Promise<void> {
    const isRevoked = await sign({ title: t("apps.revoke"), button: t("apps.revoke"), danger: true,
      shows: html`<p>${this.#access(app)}</p><p>${t("apps.revoke.effect")}</p>`, act: () => dismiss(this.session, app.guest) });
    if (isRevoked) await this.reload(`[data-guest="${app.guest}"]`);
  }
}
customElements.define("cs-apps", AppsPage);
