// Lists what lost keys granted, and lets the patient confirm or end each grant.

import { html, nothing, type TemplateResult } from "lit";
import { type Permit, reviewGrant, type SuspendedGrant, suspendedGrants } from "../../client/lost-keys.ts";
import type { Session } from "../../client/session.js";
import { classesBy } from "../pages/sharing-facts.js";
import { untilText, whatText, whyText } from "../pages/sharing-words.js";
import { moment } from "../parts/language.js";
import { name, sentence } from "../parts/sentence.js";
import { sign } from "../parts/sign.js";
import { GRANTS_CHANGED } from "./recoveries.ts";
import { t } from "./texts.ts";

export interface Review {
  grants: SuspendedGrant[];
  /** The categories of the patient's own compartments. It is empty if the wallet does not know them. */
  classes: Record<string, string>;
}

export async function loadReview(session: Session): Promise<Review> {
  const grants = await suspendedGrants(session);
  return { grants, classes: grants.length ? await classesBy(session, session.identity).catch(() => ({})) : {} };
}

export function reviewList(session: Session, { grants, classes }: Review, reload: () => unknown): unknown {
  const review = async (grant: SuspendedGrant, isConfirmed: boolean): Promise<void> => {
    const action = isConfirmed ? "suspended.confirm" : "suspended.discard";
    const shows = html`${describe(session, grant, classes)}<p>${t(`${action}.effect`)}</p>`;
    if (!(await sign({ title: t(`${action}.title`), button: t(`${action}.yes`), shows, act: () => reviewGrant(session, grant, isConfirmed) }))) return;
    document.dispatchEvent(new Event(GRANTS_CHANGED));
    reload();
  };
  if (!grants.length) return nothing;
  return html`<h2>${t("suspended.title")}</h2>
    <p>${t("suspended.why")}</p>
    <ul class="rows">${grants.map((grant, index) => html`<li class="act" data-grant=${grant.id}>
      <div id="suspended-${index}">${describe(session, grant, classes)}</div>
      <div class="acts">
        <button class="quiet" aria-describedby="suspended-${index}" @click=${() => review(grant, true)}>${t("suspended.confirm")}</button>
        <button class="quiet" aria-describedby="suspended-${index}" @click=${() => review(grant, false)}>${t("suspended.discard")}</button>
      </div></li>`)}</ul>`;
}

function describe(session: Session, grant: SuspendedGrant, classes: Record<string, string>): TemplateResult {
  const { kind, id, patient, permits, grantedMs, untilMs } = grant;
  if (grantedMs === null) return html`<p>${sentence(`suspended.${kind}`, { who: name(session, id), until: untilMs === null ? "" : untilText(untilMs) })}</p>`;
  const isOwn = patient === session.identity;
  const terms = ({ compartments, purposes, not_after: end }: Permit): Record<string, string> =>
    ({ what: whatText({ classes: isOwn ? classes : {}, isOwn }, compartments), why: whyText(purposes), until: untilText(end) });
  // Every reader of every permit is shown, so that a familiar name cannot hide a stranger.
  const lines = permits.flatMap((permit) => (permit.actors ?? [null]).map((actor) =>
    sentence(`suspended.${kind}`, { who: actor ? name(session, actor) : t("sharing.everybody"), ...terms(permit) })));
  return html`${lines.map((line) => html`<p>${line}</p>`)}
    ${isOwn ? nothing : html`<p>${sentence("suspended.forPatient", { who: name(session, patient) })}</p>`}
    <small class="soft">${t("suspended.granted", { when: moment(grantedMs) })}</small>`;
}
