// Opens a request to appoint a guardian: a second institution countersigns it here, and the first then submits it.
// The page also lists the requests to end a guardianship, which a second institution confirms.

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

interface PendingEnding {
  patient: string;
  patient_name: string;
  guardian: string;
  guardian_name: string;
  institution: string;
  is_ours: boolean;
}

class CountersignPage extends WorkPage {
  static override properties = { opened: { state: true } };
  protected readonly application = "recovery";
  declare opened: { file: Blob; review: Review } | undefined;

  #endings: PendingEnding[] = [];

  override async load(): Promise<void> {
    this.#endings = await this.api.get<PendingEnding[]>("guardian-endings");
  }

  async #close(notice = ""): Promise<void> {
    this.opened = undefined;
    await this.refresh(notice);
  }

  override view(): unknown {
    if (!this.opened) {
      return html`${form({
        button: t("countersign.open"),
        fields: [{ name: "file", type: "file", label: t("countersign.file"), accept: ".json,application/json", maxBytes: FILE_BYTES_MAX }],
        submit: async (values) => {
          const file = new Blob([await (values.file("file") as File).arrayBuffer()], { type: "application/json" });
          this.opened = { file, review: await this.api.post<Review>("guardian-reviews", file, "") };
          await this.refresh();
        },
      })}${this.#endings.map((ending) => this.#ending(ending))}`;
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

  #ending({ patient, patient_name, guardian, guardian_name, institution, is_ours }: PendingEnding): unknown {
    return html`<h2>${t("reception.end.title", { name: nameOrId(patient_name, patient) })}</h2>
      ${summaryList([[t("countersign.guardian"), nameOrId(guardian_name, guardian)], [t("countersign.requester"), institution]])}
      ${is_ours ? html`<p>${t("reception.end.pending")}</p>` : form({
        button: t("reception.end.confirm"),
        fields: [{ name: "checked", type: "checkbox", label: t("reception.end.checked") }],
        submit: async (_values, key) => {
          const outcome = await this.api.post<{ has_ended: boolean }>("guardian-endings", { patient, guardian }, key);
          await this.#close(t(outcome.has_ended ? "reception.end.done" : "reception.end.pending"));
        },
      }, patient + guardian)}`;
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
