// The coordinator's worklist ("#/participants"), a new consent ("#/participants/new") and one participant ("#/participants/ID").

import { html, nothing } from "lit";
import { actionButton, backLink, form, formatTime, isoDay, keyFigures, number, t, tag, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { qr } from "consilium-web/portal/parts/qr.js";
import { participantView } from "./participant-view.ts";
import { consentTag, consentText, type Detail, nameOf, type Participant, taskText, titleOf, type Trial } from "./rows.ts";

interface Worklist {
  trials: Trial[];
  participants: Participant[];
  is_truncated: boolean;
}

class ParticipantsPage extends WorkPage {
  protected readonly application = "trials";
  #worklist: Worklist = { trials: [], participants: [], is_truncated: false };
  #detail: Detail | undefined;
  /** A new participant code. It stays only until the user leaves this view. */
  #issued: { id: string; name: string; code: string } | undefined;

  override async load(): Promise<void> {
    const [id] = this.path;
    if (id && id !== "new") this.#detail = await this.api.get<Detail>(`participants/${encodeURIComponent(id)}`);
    else this.#worklist = await this.api.get<Worklist>("participants");
  }

  override view(): unknown {
    if (!this.path[0]) return this.#list();
    return html`${backLink("#/participants", t("participants.back"))}${this.#code()}${this.#detail ? this.#participant(this.#detail) : this.#newConsent()}`;
  }

  #list(): unknown {
    const { trials, participants } = this.#worklist;
    if (!trials.length) return html`<p>${t("participants.noTrials")}</p>`;
    const titles = new Map(trials.map((trial) => [trial.id, titleOf(trial)]));
    const count = (test: (row: Participant) => boolean): number => participants.filter(test).length;
    const figure = (name: string, value: number, isTask = false) =>
      ({ label: t(`participants.${name}`), value: number(value), tone: isTask && value ? ("warning" as const) : ("neutral" as const) });
    return html`${keyFigures([
      figure("active", count((row) => row.status !== "withdrawn")),
      figure("consentsDue", count((row) => row.task?.kind === "consent"), true),
      figure("visitsDue", count((row) => row.task?.kind === "visit"), true),
      figure("status.withdrawn", count((row) => row.status === "withdrawn")),
    ])}
      ${this.may("trials.manage") ? html`<p><a class="button" href="#/participants/new">${t("participants.new")}</a></p>` : nothing}
      ${worklist<Participant>({
        name: "participants", caption: t("participants.title"), empty: t("participants.none"), rows: participants,
        isTruncated: this.#worklist.is_truncated, key: (row) => row.id, href: (row) => `#/participants/${row.id}`,
        columns: [
          { label: t("participants.name"), value: nameOf },
          { label: t("participants.trial"), filter: trials.length > 1, exportOnly: trials.length === 1, value: (row) => titles.get(row.trial) },
          { label: t("participants.status"), filter: true, value: (row) => t(`participants.status.${row.status}`) },
          { label: t("participants.consent"), filter: true, value: consentText, render: consentTag },
          { label: t("participants.form"), type: "number", exportOnly: true, value: (row) => row.form },
          { label: t("participants.since"), type: "date", exportOnly: true, value: (row) => row.since },
          { label: t("participants.task"), value: taskText,
            render: (row) => html`${taskText(row)} ${row.task?.is_overdue ? tag(t("participants.visit.overdue"), "bad") : nothing}` },
          { label: t("participants.due"), type: "date", value: (row) => row.task?.due },
        ],
      })}
      <h2>${t("participants.trials")}</h2>${this.#trials(trials)}`;
  }

  #trials(trials: Trial[]): unknown {
    const submit = (trial: Trial): unknown => actionButton({
      label: t("participants.submit"), subject: titleOf(trial),
      run: async (key) => {
        await this.api.post(`trials/${trial.id}/submissions`, {}, key);
        await this.refresh(t("participants.submitted"));
      },
    });
    return worklist<Trial>({
      name: "trials", caption: t("participants.trials"), empty: t("participants.noTrials"), rows: trials, key: (row) => row.id,
      columns: [
        { label: t("participants.trial"), value: titleOf },
        { label: t("participants.sponsor"), value: (row) => row.sponsor },
        { label: t("participants.status"), value: (row) => t(`participants.trial.${row.status}`) },
        { label: t("participants.currentForm"), type: "number", value: (row) => row.form },
        { label: t("participants.unsubmitted"), type: "number", value: (row) => row.unsubmitted_entries },
      ],
      actions: (row) => (row.unsubmitted_entries && row.status !== "locked" && this.may("trials.enter") ? submit(row) : ""),
    });
  }

  #newConsent(): unknown {
    if (this.#issued) return html`<p><a class="button" href="#/participants/${this.#issued.id}">${t("participants.continue")}</a></p>`;
    const open = this.#worklist.trials.filter((trial) => trial.status === "enrolling" && trial.form);
    if (!open.length) return html`<p>${t("participants.noOpenTrials")}</p>`;
    const choices = open.map((trial) => ({ value: trial.id, label: titleOf(trial), hint: t("participants.formVersion", { form: trial.form ?? "" }) }));
    return html`<h2>${t("participants.new")}</h2>${form({
      button: t("participants.recordConsent"),
      fields: [
        { name: "trial", type: "radios", label: t("participants.trial"), choices, value: open.length === 1 ? open[0]?.id : this.path[1] },
        { name: "name", label: t("participants.siteName"), hint: t("participants.siteNameHint"), maxLength: 200 },
        { name: "patient", type: "patient", shift: this.shift, isNetworkWide: true, label: t("participants.record"), hint: t("participants.recordHint"), optional: true },
        { name: "of_age", type: "date", label: t("participants.ofAge"), hint: t("participants.ofAgeHint"), min: isoDay(new Date()), optional: true },
        { name: "signed", type: "checkbox", label: t("participants.signedShown") },
      ],
      submit: async (values, key) => {
        const [trial, name] = [values.text("trial"), values.text("name")];
        const body = { name, form: open.find((one) => one.id === trial)?.form, patient: values.text("patient"), of_age: values.text("of_age") || null };
        this.#issued = { name, ...(await this.api.post<{ id: string; code: string }>(`trials/${trial}/participants`, body, key)) };
        await this.refresh(t("participants.done.consent"));
      },
    })}`;
  }

  #participant(detail: Detail): unknown {
    const { id, name } = detail.participant;
    return participantView(detail, {
      may: (permission) => this.may(permission),
      post: async (action, body, key) => {
        const { code, valid_from_ms: validFromMs } = await this.api.post<{ code?: string | null; valid_from_ms?: number | null }>(`participants/${id}/${action}`, body, key);
        if (code) this.#issued = { id, name, code };
        await this.refresh(validFromMs ? t("participants.done.newCode", { time: formatTime(validFromMs) }) : t(`participants.done.${action}`));
      },
    });
  }

  #code(): unknown {
    if (!this.#issued) return nothing;
    const { name, code } = this.#issued;
    const heading = t("participants.codeOf", { name });
    return html`<section><h2>${heading}</h2><p>${t("participants.codeHint")}</p>
      ${qr(`consilium:trial/${code}`, heading)}<p><code>${code}</code></p></section>`;
  }
}
customElements.define("cs-participants", ParticipantsPage);
