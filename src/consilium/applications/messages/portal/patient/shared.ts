// What the patient's views share.

import { html, nothing, type TemplateResult } from "lit";
import type { Field } from "consilium-web/portal/parts/form.ts";
import { listed, t } from "consilium-web/portal/parts/language.js";
import type { Page } from "consilium-web/portal/parts/page.js";
import { DraftSlot } from "../drafts.ts";
import { TITLE_CHARS_MAX } from "../model.ts";

export const emergencyWarning = (): TemplateResult =>
  html`<div class="not-urgent"><p><strong>${t("messages.emergency.title")}</strong></p><p>${t("messages.emergency.text")}</p></div>`;

export const unreachedWarning = (names: string[]): unknown =>
  names.length ? html`<p class="told" role="status">${t("messages.unreached", { names: listed(names) })}</p>` : nothing;

/** Returns the place of a draft about the page's patient. Only the wallet of the person who logged in opens it. */
export const draftSlot = ({ session, patient }: Page, name: string): DraftSlot =>
  new DraftSlot(session.wallet.localSecret, `${patient}/${name}`);

/** Returns the field in which a representative gives their name, because the network knows no names. */
export const nameField = ({ isOwn, session }: Page): Field[] =>
  isOwn ? [] : [{ name: "name", label: t("messages.yourName"), hint: t("messages.yourNameHint"), value: session.wallet.label, maxLength: TITLE_CHARS_MAX }];

/** The id of the thread in which the user has just sent a message, so that its page can confirm it. */
export const justSent = { thread: "" };
