// What the members' applications have disclosed about the patient, such as claims and sales of datasets, and who
// searched for the patient. The chain does not show these, so every member reports its own.

import { html, nothing } from "lit";
import { Refused } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { type ChoiceLog, choiceLogView, loadChoiceLog } from "../exchange/choice-log.ts";
import { type Disclosed, type Lookup, disclosures, lookups } from "../export/members.ts";
import { t } from "../parts/language.js";
import { long } from "../parts/long.js";
import { when } from "../parts/marks.js";
import { purposeText } from "../parts/purposes.js";
import { name, sentence } from "../parts/sentence.js";

export interface Disclosures {
  /** Newest first, and then those without a time. */
  entries: Disclosed[];
  /** Newest first. */
  searches: Lookup[];
  choiceLog: ChoiceLog;
  /** The institutions that did not answer, or whose answer failed its verification. */
  missing: string[];
}

export async function loadDisclosures(session: Session): Promise<Disclosures> {
  const missing: string[] = [];
  const omit = (_part: string, institution: string, error: unknown) => {
    if (!(error instanceof Refused)) throw error;
    missing.push(institution);
  };
  const [entries, searches, choiceLog] = await Promise.all([disclosures({ session, omit }), lookups({ session, omit }), loadChoiceLog(session)]);
  return {
    choiceLog,
    entries: entries.toSorted((one, other) => Number(other.logged_ms) - Number(one.logged_ms)),
    searches: searches.toSorted((one, other) => other.time_ms - one.time_ms),
    missing: [...new Set(missing)],
  };
}

export function disclosuresView(session: Session, { entries, searches, choiceLog, missing }: Disclosures) {
  const line = ({ institution, disclosure, logged_ms: loggedMs }: Disclosed) => html`<li>
    <p>${sentence("access.disclosed.line", { who: name(session, institution), to: name(session, disclosure.recipient), why: purposeText(disclosure.purpose) })}</p>
    <small class="soft">${loggedMs === null ? t("access.disclosed.unproven") : when(loggedMs)}</small>
  </li>`;
  const search = ({ institution, time_ms: timeMs }: Lookup) => html`<li>
    <p>${sentence("access.searched.line", { who: name(session, institution) })}</p><small class="soft">${when(timeMs)}</small>
  </li>`;
  return html`${missing.map((one) => html`<p>${sentence("access.disclosed.unknown", { who: name(session, one) })}</p>`)}
    ${entries.length ? html`<details><summary>${t("access.disclosed", { count: entries.length })}</summary>
      ${long(entries, (some: Disclosed[]) => html`<ul class="rows">${some.map(line)}</ul>`)}</details>` : nothing}
    ${searches.length ? html`<details><summary>${t("access.searched", { count: searches.length })}</summary>
      ${long(searches, (some: Lookup[]) => html`<ul class="rows">${some.map(search)}</ul>`)}</details>` : nothing}
    ${choiceLogView(session, choiceLog)}`;
}
