// The part of a patient's access log that lists her choices about sharing, and her own hospital's searches for her.

import { html, nothing } from "lit";
import type { Choices } from "../../client/choices.ts";
import { pastEvents } from "../../client/events.js";
import type { Session } from "../../client/session.js";
import { type SharingData, sharingData } from "../export/members.ts";
import { when } from "../parts/marks.js";
import { name, sentence } from "../parts/sentence.js";
import { choiceOrigin } from "./choice-words.ts";
import { t } from "./texts.ts";

export interface ChoiceLog {
  /** Newest first. */
  changes: { timeMs: number; choices: Choices }[];
  /** It is null on a network that has not begun to share. */
  data: SharingData | null;
}

export async function loadChoiceLog(session: Session): Promise<ChoiceLog> {
  const changes: ChoiceLog["changes"] = [];
  for await (const { subjects, timeMs, data } of pastEvents(session.rpc, { kinds: ["sharing.chosen"], subject: session.identity })) {
    // A guardian is also a subject of the choices that they make for another person.
    if (subjects[0] === session.identity) changes.unshift({ timeMs, choices: data });
  }
  return { changes, data: changes.length || (await session.state("sharing_rule")) ? await sharingData(session) : null };
}

export function choiceLogView(session: Session, { changes, data }: ChoiceLog): unknown {
  const change = ({ timeMs, choices }: ChoiceLog["changes"][number]): unknown => {
    const choice = choices.copied ?? choices.own;
    const clerk = data?.choices.find(({ id }) => id === choice?.form)?.taken_by;
    return html`<li><p>${t(`choice.log.${choice?.decision ?? "removed"}`)} ${choiceOrigin(session, choices, true)}
      ${clerk ? t("choice.log.clerk", { name: String(clerk) }) : nothing}</p><small class="soft">${when(timeMs)}</small></li>`;
  };
  const search = (holder: string, { provider, time_ms: timeMs }: SharingData["searches"][number]): unknown => html`<li>
    <p>${sentence("choice.log.search", { who: name(session, holder), where: name(session, provider) })}</p><small class="soft">${when(timeMs)}</small></li>`;
  return html`${data?.searches.length ? html`<details><summary>${t("choice.log.searches", { count: data.searches.length })}</summary>
      <ul class="rows">${data.searches.map((entry) => search(data.holder, entry))}</ul></details>` : nothing}
    ${changes.length ? html`<details><summary>${t("choice.log", { count: changes.length })}</summary><ul class="rows">${changes.map(change)}</ul></details>` : nothing}`;
}
