// Decides which pages the user can open for another person, and explains why the others are not available.

import { html, nothing, type TemplateResult } from "lit";
import type { Role } from "../../client/family.ts";
import type { Session } from "../../client/session.js";
import type { Listed } from "../areas.js";
import { has } from "../parts/language.js";
import { calledHere } from "../parts/whose.js";
import { isRepresentative, rolesFor } from "./relations.ts";
import { t } from "./texts.ts";

/** The pages that only read the chart. */
const READING_PAGES = new Set(["home", "records", "medicines", "download", "measured", "vaccinations"]);
/** The applications' pages whose cards and codes are stored on this device, separately for each person. */
const STORING_PAGES = new Set(["bills", "insurance", "earnings", "vaccinations", "visits"]);
const GUARDIAN_PAGES = new Set(["family", "links", "erase", "offline", "recovery"]);

const storesItems = ({ name, application }: Listed): boolean => Boolean(application) && STORING_PAGES.has(name);

/** Returns whether a page is about the login itself, such as its keys. It is the same whoever is selected. */
export const isAboutLogin = ({ name, group, isOwn }: Listed): boolean => Boolean(isOwn) && group === "settings" && !has(`${name}.ownOnly`);

/** Returns the key of the text that explains why these roles cannot use a page, or null if they can. */
export function restrictionOf(page: Listed, roles: Role[]): string | null {
  if (page.children) return null;
  if (page.isOwn) return has(`${page.name}.ownOnly`) ? `${page.name}.ownOnly` : "family.restricted.own";
  if (!roles.length) return "family.restricted.ended";
  if (roles.includes("guardian") || (storesItems(page) && isRepresentative(roles))) return null;
  if (READING_PAGES.has(page.name)) return roles.some((role) => role !== "delegate") ? null : "family.restricted.delegate";
  if (!isRepresentative(roles)) return roles.includes("executor") ? "family.restricted.executor" : "family.restricted.relative";
  return GUARDIAN_PAGES.has(page.name) ? "family.restricted.guardian" : null;
}

/** Returns whether the user can open a page for the selected person. */
export const canOpen = ({ session, patient }: { session: Session; patient: string }, page?: Listed): boolean =>
  page !== undefined && (patient === session.identity || !restrictionOf(page, rolesFor(session, patient)));

/** Renders the explanation that replaces a page, with a button that switches back to the user's own account. */
export function restrictionView(session: Session, patient: string, key: string): TemplateResult {
  const switchBack = (event: Event): unknown => event.target?.dispatchEvent(new CustomEvent("patient", { detail: session.identity, bubbles: true }));
  return html`<div class="inset restricted"><p>${t(key, { name: calledHere(session, patient) })}</p></div>
    <div class="buttons"><button class="second" @click=${switchBack}>${t("family.switchBack")}</button></div>`;
}

/** Renders what a page lacks for someone other than the patient, if it lacks anything. */
export function limitView(session: Session, patient: string, page: Listed): TemplateResult | typeof nothing {
  const roles = rolesFor(session, patient);
  const key = [`family.limit.${page.name}.${roles[0]}`, `family.limit.${page.name}`].find(has) ?? (storesItems(page) && "family.limit.stored");
  return key ? html`<p class="inset soft">${t(key, { name: calledHere(session, patient) })}</p>` : nothing;
}
