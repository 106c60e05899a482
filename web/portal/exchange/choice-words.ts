// Says who made or recorded a patient's choice about sharing.

import type { Choices } from "../../client/choices.ts";
import type { Session } from "../../client/session.js";
import { day } from "../parts/language.js";
import { name, sentence } from "../parts/sentence.js";
import { about, t } from "./texts.ts";

/** A representative does not learn where a copied choice was recorded, because that can reveal a confidential visit. */
export function choiceOrigin(session: Session, { own, copied }: Choices, isOwn: boolean): unknown {
  if (copied) {
    return isOwn && copied.recorded_by ? sentence("choice.by.copied", { who: name(session, copied.recorded_by) }) : about(isOwn, "choice.by.otherAccount");
  }
  if (!own) return "";
  const date = day(own.chosen_ms);
  if (own.recorded_by) return sentence(own.method === "import" ? "choice.by.import" : "choice.by.desk", { who: name(session, own.recorded_by), date });
  return t(own.method === "guardian" ? "choice.by.guardian" : isOwn ? "choice.by.key" : "choice.by.key.theirs", { date });
}
