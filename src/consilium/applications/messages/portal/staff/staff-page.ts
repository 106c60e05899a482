// The base class of the care team's pages, which keep drafts under a key from the gateway.

import { fromBase64 } from "consilium-web/client/base64.js";
import { WorkPage } from "consilium-web/portal/parts/kit.ts";
import { DraftSlot } from "../drafts.ts";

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
}
