// Opens a request to appoint a guardian: a second institution countersigns it here, and the first then submits it.

import { html } from "lit";
import { quarterDay } from "consilium-web/portal/account/quarter-day.ts";
import { actionButton, form, summaryList, t, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { nameOrId, saveRequest } from "./desk.ts";

const FILE_BYTES_MAX = 64 * 1024;

interface Review {
  institution: string;
  patient: string;
  patient_name: string;
  guardian: string;
  guardian_name: string;
  until_ms: number;
  is_ours: boolean;
  is_countersigned: boolean;
}

class CountersignPage extends WorkPage {
  static override properties = { opened: { state: true } };
  protected readonly application = "recovery";
  declare opened: { file: Blob; review: Review } | undefined;

  async #close(notice = ""): Promise<void> {
    this.opened = undefined;
    await this.refresh(notice);
  }

  override view(): unknown {
    if (!this.opened) {
      return form({
        button: t("countersign.open"),
        fields: [{ name: "file", type: "file", label: t("countersign.file"), accept: ".json,application/json", maxBytes: FILE_BYTES_MAX }],
        submit: async (values) => {
          const file = new Blob([await (values.file("file") as File).arrayBuffer()], { type: "application/json" });
          this.opened = { file, review: await this.api.post<Review>("guardian-reviews", file, "") };
          await this.refresh();
        },
      });
    }
    const { file, review } = this.opened;
    return html`<p><button type="button" class="link" @click=${() => this.#close()}>${t("shell.back")}</button></p>
      ${summaryList([
        [t("reception.patient"), nameOrId(review.patient_name, review.patient)],
        [t("countersign.guardian"), nameOrId(review.guardian_name, review.guardian)],
        [t("reception.until"), quarterDay(review.until_ms)],
        [t("countersign.requester"), review.institution],
      ])}
      ${review.is_ours ? this.#submission(file, review) : this.#countersignature(file)}`;
  }

  #submission(file: Blob, review: Review): unknown {
    if (!review.is_countersigned) return html`<p>${t("countersign.missing")}</p>`;
    return html`<div class="buttons">${actionButton({ label: t("countersign.appoint"), style: "primary", run: async (key) => {
      await this.api.post("guardians", file, key);
      await this.#close(t("countersign.appointed"));
    } })}</div>`;
  }

  #countersignature(file: Blob): unknown {
    return form({
      button: t("countersign.sign"),
      fields: [{ name: "checked", type: "checkbox", label: t("countersign.checked") }],
      submit: async (_values, key) => {
        saveRequest("guardian-countersigned.json", await this.api.post("countersignatures", file, key));
        await this.#close(t("countersign.signed"));
      },
    });
  }
}
customElements.define("cs-countersign", CountersignPage);
