// Staff send a health tip to the patients who have opted in, and see the earlier tips.

import { html } from "lit";
import { keyFigures, number, t, worklist } from "consilium-web/portal/parts/kit.ts";
import { composer, textField } from "../composer.ts";
import { type Tip, TITLE_CHARS_MAX } from "../model.ts";
import { StaffPage } from "./staff-page.ts";

class SendTipsPage extends StaffPage {
  #sent = { subscribers: 0, tips: [] as Tip[] };

  override async load(): Promise<void> {
    [this.#sent] = await Promise.all([this.api.get<{ subscribers: number; tips: Tip[] }>("tips"), this.loadDraftKey()]);
  }

  override view(): unknown {
    const { subscribers, tips } = this.#sent;
    return html`${keyFigures([{ label: t("send-tips.subscribers"), value: number(subscribers) }])}
      ${composer({
        slot: this.draftSlot("tip"), hasFiles: false, button: t("send-tips.send"), sentIds: tips.map(({ id }) => id),
        fields: () => [{ name: "title", label: t("send-tips.heading"), maxLength: TITLE_CHARS_MAX }, textField(t("send-tips.text"))],
        send: async ({ id, values }) => t("send-tips.sent", { count: (await this.submit<Tip>("tips", { id, ...values })).recipients }),
        sent: (notice) => this.refresh(notice),
      })}
      <h2>${t("send-tips.earlier")}</h2>
      ${worklist<Tip>({
        name: "tips", caption: t("send-tips.earlier"), empty: t("send-tips.none"), rows: tips, key: ({ id }) => id,
        columns: [
          { label: t("send-tips.heading"), value: ({ title }) => title },
          { label: t("send-tips.text"), value: ({ text }) => text },
          { label: t("send-tips.author"), value: ({ author }) => author },
          { label: t("send-tips.date"), type: "time", value: ({ sent_ms }) => sent_ms },
          { label: t("send-tips.recipients"), type: "number", value: ({ recipients }) => recipients },
        ],
      })}`;
  }
}
customElements.define("cs-send-tips", SendTipsPage);
