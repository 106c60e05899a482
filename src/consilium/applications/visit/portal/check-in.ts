// Sends a check-in, and asks reception to confirm it if the patient is recorded as dead.

import { html } from "lit";
import { type Api, t } from "consilium-web/portal/parts/kit.ts";
import { sign } from "consilium-web/portal/parts/sign.js";
import type { Entry } from "./entries.ts";

/**
 * Posts a check-in or a walk-in. If reception does not confirm it, the gateway's refusal is thrown.
 * The result is undefined if a block or an erasure has hidden the patient since.
 */
export async function postCheckIn(api: Api, path: string, body: object, key: string): Promise<Entry | undefined> {
  try {
    return await api.post<Entry>(path, body, key);
  } catch (error) {
    if ((error as { field?: string }).field !== "is_confirmed_alive") throw error;
    const confirmationKey = crypto.randomUUID();
    const entries: Entry[] = [];
    await sign({ title: t("appointments.alive.title"), shows: html`<p>${t("appointments.alive.means")}</p>`, button: t("appointments.alive.confirm"), danger: true,
      act: async () => void entries.push(await api.post<Entry>(path, { ...body, is_confirmed_alive: true }, confirmationKey)) });
    if (!entries.length) throw error;
    return entries[0];
  }
}
