// The team inbox. `#/inbox` lists the open threads and `#/inbox/done` the finished ones, `#/inbox/patient` finds a patient,
// `#/inbox/patient/<account>` lists their threads and starts one, and `#/inbox/<id>` opens one.

import { html, nothing, type TemplateResult } from "lit";
import { openChart } from "consilium-web/portal/chart/open-chart.ts";
import { actionButton, backLink, form, keyFigures, number, patientPicker, summaryList, t } from "consilium-web/portal/parts/kit.ts";
import { listed } from "consilium-web/portal/parts/language.js";
import { composer, textField } from "../composer.ts";
import type { Attachment, Writer } from "../model.ts";
import { representativeName, subjectOf, threadView } from "../thread-view.ts";
import { deathText, type Detail, handlerName, type Inbox, type PatientInbox, patientName, type Row, statusTag, type Thread, threadTable } from "./rows.ts";
import { choicesOf, StaffPage } from "./staff-page.ts";

const CATEGORIES = ["general", "psychiatry", "substance-use", "hiv", "reproductive", "genetics", "violence", "adolescent-confidential", "restricted"];

class InboxPage extends StaffPage {
  protected override refreshIntervalMs = 20_000;
  #inbox: Inbox | undefined;
  #detail: Detail | undefined;
  #found: PatientInbox | undefined;

  override async load(): Promise<void> {
    const [place = "open", patient] = this.path;
    if (place === "open" || place === "done") this.#inbox = await this.api.get<Inbox>("threads", { status: place });
    else if (place === "patient") [this.#found] = await Promise.all([patient ? this.api.post<PatientInbox>("threads/search", { patient }, "") : undefined, this.loadDraftKey()]);
    else [this.#detail] = await Promise.all([this.api.get<Detail>(`threads/${encodeURIComponent(place)}`), this.loadDraftKey()]);
  }

  override view(): unknown {
    if (this.#inbox) return this.#list(this.#inbox);
    return html`${backLink("#/inbox", t("inbox.back"))}${this.#detail ? this.#thread(this.#detail) : this.#patient()}`;
  }

  #list({ rows, withheld, is_truncated }: Inbox): TemplateResult {
    const isDone = this.path[0] === "done";
    const waiting = rows.filter(({ thread }) => thread.last_reply < thread.count);
    return html`${isDone ? html`${backLink("#/inbox", t("inbox.back"))}<h2 class="thread-title">${t("inbox.finished")}</h2>` : html`${keyFigures([
        { label: t("inbox.status.waiting"), value: number(waiting.length), tone: waiting.length ? "warning" : "neutral" },
        { label: t("inbox.refills"), value: number(waiting.filter(({ thread }) => thread.medication).length) },
        { label: t("inbox.mine"), value: number(rows.filter(({ thread }) => this.#isMine(thread)).length) },
      ])}<div class="buttons first inbox-actions"><a class="button second" href="#/inbox/patient">${t("inbox.write")}</a>
        <a class="button quiet" href="#/inbox/done">${t("inbox.finished")}</a></div>`}
      ${withheld ? html`<p class="told">${t("inbox.withheld", { count: withheld })}</p>` : nothing}
      ${threadTable(rows, t(isDone ? "inbox.noneDone" : "inbox.none"), is_truncated)}`;
  }

  #isMine({ handler }: Thread): boolean {
    return handler?.id === this.shift.practitioner;
  }

  #patient(): TemplateResult {
    const search = patientPicker({ shift: this.shift, pick: (match) => match && this.navigate(`#/inbox/patient/${match.id}`) });
    if (!this.#found) return html`<h2 class="thread-title">${t("inbox.write")}</h2>${search}`;
    const { name, rows } = this.#found;
    return html`<h2 class="thread-title">${name}</h2>${threadTable(rows, t("inbox.noneOfPatient"))}
      <h3>${t("inbox.writeTo", { name })}</h3>
      ${this.newThreadForm(this.#found, (thread) => this.navigate(`#/inbox/${thread}`, t("inbox.sent")))}`;
  }

  #thread(detail: Detail): TemplateResult {
    const { row, row: { thread }, messages } = detail;
    const nameOf = (writer: Writer): string =>
      writer.capacity === "staff" ? writer.name || row.team : writer.capacity === "patient" ? patientName(row) : representativeName(writer);
    const fetch = async ({ sha256 }: Attachment): Promise<Uint8Array> =>
      new Uint8Array(await (await this.api.request("GET", `threads/${thread.id}/files/${sha256}`)).arrayBuffer());
    const readers = [t("inbox.thePatient"), ...(thread.representative ? [representativeName(thread.representative)] : []), ...(thread.is_shared ? [t("inbox.guardians")] : [])];
    const isRead = Object.values(thread.read).some((last) => last >= thread.last_reply);
    return html`<h2 class="thread-title" dir="auto">${subjectOf(thread)}</h2>
      ${row.death ? html`<p class="chart-notice strong">${patientName(row)}: ${deathText(row)}</p>` : nothing}
      ${summaryList([[t("inbox.patient"), patientName(row)], [t("inbox.team"), row.team], [t("inbox.handler"), handlerName(thread)],
        [t("inbox.status"), statusTag(thread)], [t("inbox.readers"), listed(readers)],
        [t("inbox.lastReply"), thread.last_reply ? t(isRead ? "inbox.read" : "inbox.unread") : ""]])}
      ${this.#actions(row)}
      ${threadView({ thread, messages, nameOf, fetch, isOwnSide: (writer) => writer.capacity === "staff" })}
      ${composer({
        slot: this.draftSlot(thread.id), fields: () => [textField(t("messages.reply"))], button: t("messages.send"), sentIds: messages.map(({ id }) => id),
        send: (draft) => this.sendMessage({ thread: thread.id }, draft), sent: () => this.refresh(t("inbox.sent")),
      })}
      <h3>${t("inbox.more")}</h3>
      ${this.may("messages.file") ? this.#filing(detail) : nothing}${this.#transfer(detail)}
      ${readers.length > 1 ? html`<details><summary>${t("inbox.confidential")}</summary><p>${t("inbox.confidentialHint")}</p>
        ${this.#button(thread, "inbox.confidential", { is_confidential: true })}</details>` : nothing}`;
  }

  #change(thread: Thread, body: object, key: string): Promise<Response> {
    return this.api.request("PATCH", `threads/${thread.id}`, { body, key });
  }

  /** Renders a button for one change. `label` is the key of its text, and `<label>.done` that of its confirmation. */
  #button(thread: Thread, label: string, body: object): unknown {
    return actionButton({ label: t(label), run: async (key) => {
      await this.#change(thread, body, key);
      await this.refresh(t(`${label}.done`));
    } });
  }

  #actions(row: Row): TemplateResult {
    const { thread } = row;
    const finish = async (key: string): Promise<void> => {
      try {
        await this.#change(thread, { is_done: true, seen: thread.count }, key);
      } catch (error) {
        await this.refresh(); // A message that has just arrived must be on the page, beside the error.
        throw error;
      }
      await this.navigate("#/inbox", t("inbox.finish.done"));
    };
    const prescribe = (): void => openChart(this.shift, thread.patient, "refill", { message: thread.id, medication: thread.medication });
    const canPrescribe = this.may("prescription.prescribe");
    return html`<div class="buttons first inbox-actions">
        ${thread.medication && canPrescribe && !thread.is_done ? html`<button type="button" @click=${prescribe}>${t("inbox.prescribe")}</button>` : nothing}
        ${this.#isMine(thread) ? this.#button(thread, "inbox.release", { handler: "nobody" }) : this.#button(thread, "inbox.take", { handler: "me" })}
        ${thread.is_done ? this.#button(thread, "inbox.reopen", { is_done: false }) : actionButton({ label: t("inbox.finish"), run: finish })}</div>
      ${thread.medication && !canPrescribe && !thread.is_done ? html`<p class="soft">${t("inbox.needsPrescriber")}</p>` : nothing}`;
  }

  #filing({ row: { thread }, messages, categories }: Detail): unknown {
    const count = messages.filter(({ filed_as }) => !filed_as).length;
    if (!count) return html`<p class="soft">${t("inbox.allFiled")}</p>`;
    const label = (category: string): string => t(`inbox.category.${category}`);
    const found = categories.length ? ` ${t("inbox.keywords", { categories: listed(categories.map(label)) })}` : "";
    return html`<details><summary>${t("inbox.file")}</summary>${form({
      button: t("inbox.fileCount", { count }),
      fields: [{ name: "category", type: "radios", label: t("inbox.category"), hint: t("inbox.categoryHint") + found, value: categories[0],
        choices: CATEGORIES.filter((one) => one !== "general" || !categories.length).map((value) => ({ value, label: label(value) })) }],
      submit: async (values, key) => {
        await this.api.post(`threads/${thread.id}/filings`, { category: values.text("category"), seen: messages.length }, key);
        await this.refresh(t("inbox.file.done"));
      },
    })}</details>`;
  }

  #transfer({ row: { thread }, teams }: Detail): unknown {
    const choices = choicesOf(teams).filter(({ value }) => value !== thread.team);
    return choices.length ? html`<details><summary>${t("inbox.transfer")}</summary>${form({
      button: t("inbox.transfer"), fields: [{ name: "team", type: "radios", label: t("inbox.team"), choices }],
      submit: async (values, key) => {
        await this.#change(thread, { team: values.text("team"), is_done: false }, key);
        await this.navigate("#/inbox", t("inbox.transfer.done", { team: teams[values.text("team")] }));
      },
    })}</details>` : nothing;
  }
}
customElements.define("cs-inbox", InboxPage);
