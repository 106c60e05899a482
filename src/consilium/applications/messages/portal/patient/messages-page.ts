// `#/messages` lists a patient's threads. `#/messages/new` and `#/messages/refill` start one, and `#/messages/<institution>/<id>` opens one.

import { html, nothing, type TemplateResult } from "lit";
import { about, t } from "consilium-web/portal/parts/language.js";
import { when } from "consilium-web/portal/parts/marks.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { tag } from "consilium-web/portal/parts/tag.ts";
import { subjectOf } from "../thread-view.ts";
import "./conversation.ts";
import { loadSources, type Source, type Summary } from "./mailbox.ts";
import "./new-thread.ts";
import { emergencyWarning, unreachedWarning } from "./shared.ts";

function status({ is_unread, is_answered, is_done }: Summary): TemplateResult {
  if (is_unread) return tag(t("messages.status.unread"), "info");
  if (is_done) return tag(t("messages.status.done"));
  return is_answered ? tag(t("messages.status.answered"), "good") : tag(t("messages.status.waiting"));
}

class MessagesPage extends Page {
  #sources: Source[] = [];
  #unreached: string[] = [];

  override async load(): Promise<void> {
    if (!this.path.length) ({ sources: this.#sources, unreached: this.#unreached } = await loadSources(this.session, this.patient));
  }

  override render(): TemplateResult {
    const { session, home, patient, path } = this;
    if (path.length > 1) return html`<cs-conversation .session=${session} .home=${home} .patient=${patient} .path=${path}></cs-conversation>`;
    if (path.length) return html`<cs-new-thread .session=${session} .home=${home} .patient=${patient} .path=${path}></cs-new-thread>`;
    return html`${emergencyWarning()}${super.render()}`;
  }

  override view(): unknown {
    const threads = this.#sources.flatMap((source) => source.threads.map((thread) => ({ source, thread })))
      .toSorted((one, other) => other.thread.updated_ms - one.thread.updated_ms);
    const canWrite = this.#sources.some(({ teams }) => Object.keys(teams).length);
    return html`${unreachedWarning(this.#unreached)}
      ${canWrite ? html`<div class="buttons first"><a class="button" href="#/messages/new">${t("messages.new")}</a>
        <a class="button second" href="#/messages/refill">${t("messages.refill")}</a></div>` : html`<p>${t("messages.noTeams")}</p>`}
      <h2>${t("messages.conversations")}</h2>
      ${threads.length ? html`<ul class="rows message-list">${threads.map(({ source, thread }) => html`<li>
        <p class="message-heading"><a href="#/messages/${source.mailbox.institution}/${thread.id}" dir="auto">${subjectOf(thread)}</a> ${status(thread)}</p>
        <p class="soft">${thread.team}, ${source.name} · ${when(thread.updated_ms)}</p></li>`)}</ul>` : html`<p class="soft">${t("messages.none")}</p>`}
      ${this.isOwn ? nothing : html`<p class="soft">${t("messages.onlyShared")}</p>`}
      <details><summary>${t("messages.privacy.title")}</summary><p>${about(this.isOwn, "messages.privacy.text")}</p></details>
      <p><a href="#/notifications">${t("messages.notifications")}</a></p>`;
  }
}
customElements.define("cs-messages", MessagesPage);
