// The base class of the care team's pages, which keep drafts under a key from the gateway.

import { fromBase64, toBase64 } from "consilium-web/client/base64.js";
import { type Choice, type Field, t, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { composer, textField } from "../composer.ts";
import { type Draft, DraftSlot } from "../drafts.ts";
import { TITLE_CHARS_MAX } from "../model.ts";
import type { PatientInbox } from "./rows.ts";

export const choicesOf = (teams: Record<string, string>): Choice[] => Object.entries(teams).map(([value, label]) => ({ value, label }));

export abstract class StaffPage extends WorkPage {
  protected readonly application = "messages";
  #draftKey: Uint8Array | undefined;

  /** Use it in `load`, before `draftSlot`. */
  protected async loadDraftKey(): Promise<void> {
    this.#draftKey ??= fromBase64((await this.api.get<{ key: string }>("draft-key")).key);
  }

  protected draftSlot(name: string): DraftSlot {
    return new DraftSlot(this.#draftKey!, name);
  }

  /** Sends a message or a tip. Its id makes it idempotent, so the request's key only enables retries. */
  protected submit<Result>(path: string, body: { id: string } & Record<string, unknown>): Promise<Result> {
    return this.api.post<Result>(path, body, crypto.randomUUID());
  }

  /** Sends a draft to a thread, or as the first message of a new one. It returns the thread's id. */
  protected async sendMessage(target: Record<string, unknown>, { id, values, files }: Draft): Promise<string> {
    const attached = files.map(({ name, content }) => ({ name, content: toBase64(content) }));
    return (await this.submit<{ thread: string }>("messages", { id, ...target, text: values.text, files: attached })).thread;
  }

  /** Renders the form that starts a thread with a patient. `sent` receives the thread's id. */
  protected newThreadForm({ patient, teams }: PatientInbox, sent: (thread: string) => unknown): unknown {
    const choices = choicesOf(teams);
    const fields = (): Field[] => [
      { name: "team", type: "radios", label: t("inbox.fromTeam"), choices, value: choices.length === 1 ? choices[0].value : undefined },
      { name: "subject", label: t("messages.subject"), maxLength: TITLE_CHARS_MAX },
      textField(t("messages.text")),
      { name: "shared", type: "checkbox", optional: true, label: t("messages.share.theirs"), hint: t("inbox.shareHint") },
    ];
    const send = (draft: Draft): Promise<string> =>
      this.sendMessage({ patient, opening: { team: draft.values.team, subject: draft.values.subject, is_shared: Boolean(draft.values.shared) } }, draft);
    return composer({ slot: this.draftSlot(`new/${patient}`), fields, button: t("messages.send"), send, sent });
  }
}
