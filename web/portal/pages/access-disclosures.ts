// What the members' applications have disclosed about the patient, such as claims and sales of datasets. The chain does not
// show these, so every member reports its own.

import { html, nothing } from "lit";
import { Refused } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { type Disclosed, disclosures } from "../export/members.ts";
import { t } from "../parts/language.js";
import { long } from "../parts/long.js";
import { when } from "../parts/marks.js";
import { purposeText } from "../parts/purposes.js";
import { name, sentence } from "../parts/sentence.js";

export interface Disclosures {
  /** Newest first, and then those without a time. */
  entries: Disclosed[];
  /** The institutions that did not answer, or whose answer failed its verification. */
  missing: string[];
}

export async function loadDisclosures(session: Session): Promise<Disclosures> {
  const missing: string[] = [];
  const omit = (_part: string, institution: string, error: unknown) => {
    if (!(error instanceof Refused)) throw error;
    missing.push(institution);
  };
  const entries = await disclosures({ session, omit });
  return { entries: entries.toSorted((one, other) => Number(other.logged_ms) - Number(one.logged_ms)), missing };
}

export function disclosuresView(session: Session, { entries, missing }: Disclosures) {
  const line = ({ institution, disclosure, logged_ms: loggedMs }: Disclosed) => html`<li>
    <p>${sentence("access.disclosed.line", { who: name(session, institution), to: name(session, disclosure.recipient), why: purposeText(disclosure.purpose) })}</p>
    <small class="soft">${loggedMs === null ? t("access.disclosed.unproven") : when(loggedMs)}</small>
  </li>`;
  return html`${missing.map((one) => html`<p>${sentence("access.disclosed.unknown", { who: name(session, one) })}</p>`)}
    ${entries.length ? html`<details><summary>${t("access.disclosed", { count: entries.length })}</summary>
      ${long(entries, (some: Disclosed[]) => html`<ul class="rows">${some.map(line)}</ul>`)}</details>` : nothing}`;
}
