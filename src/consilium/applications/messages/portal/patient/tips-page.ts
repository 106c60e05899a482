// A patient's health tips, and the choice to receive them from each institution.

import { html, nothing, type TemplateResult } from "lit";
import { actionButton } from "consilium-web/portal/parts/action-button.ts";
import { t } from "consilium-web/portal/parts/language.js";
import { when } from "consilium-web/portal/parts/marks.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { InputError } from "consilium-web/portal/parts/submission.ts";
import { loadSources, type Source, type Subscription } from "./mailbox.ts";
import { unreachedWarning } from "./shared.ts";

class TipsPage extends Page {
  #sources: Source[] = [];
  #unreached: string[] = [];

  override async load(): Promise<void> {
    const { sources, unreached } = await loadSources(this.session, this.patient);
    this.#sources = sources.filter(({ teams, subscription }) => subscription.is_on || Object.keys(teams).length);
    this.#unreached = unreached;
  }

  async #choose(source: Source, isOn: boolean): Promise<void> {
    source.subscription = await source.mailbox.call<Subscription>("subscribe", { is_on: isOn, version: source.subscription.version });
    if (source.subscription.is_on !== isOn) throw new InputError(t("tips.changedElsewhere"));
    await this.reload(`#tips-${source.mailbox.institution}`);
  }

  #section(source: Source): TemplateResult {
    const { name, tips, mailbox, subscription: { is_on: isOn } } = source;
    return html`<section class="tip-source"><h2>${name}</h2>
      <p id="tips-${mailbox.institution}">${t(isOn ? "tips.on" : "tips.off", { name })}</p>
      ${actionButton({ label: t(isOn ? "tips.optOut" : "tips.optIn"), subject: name, style: isOn ? "second" : "primary", run: () => this.#choose(source, !isOn) })}
      ${isOn && !tips.length ? html`<p class="soft">${t("tips.none")}</p>` : nothing}
      ${tips.map((tip) => html`<article><h3 dir="auto">${tip.title}</h3><p class="soft">${when(tip.sent_ms, { time: false })}</p>
        <p class="message-text" dir="auto">${tip.text}</p></article>`)}</section>`;
  }

  override view(): unknown {
    return html`${unreachedWarning(this.#unreached)}
      ${this.#sources.length ? this.#sources.map((source) => this.#section(source)) : html`<p>${t("tips.noSources")}</p>`}`;
  }
}
customElements.define("cs-tips", TipsPage);
