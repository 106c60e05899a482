// *After my death*: `#/executor` shows the patient's executor, and `#/executor/choose` names one.

import { html, nothing, type TemplateResult } from "lit";
import { classesOf } from "../../client/enrolment.js";
import { type ExecutorChoice, type VitalStatus, executorOf, nameExecutor, personCode, removeExecutor, vitalStatus } from "../../client/family.ts";
import { begun, whatText } from "../pages/sharing-words.js";
import { type FormValues, form } from "../parts/form.ts";
import { verified } from "../parts/marks.js";
import { Page } from "../parts/page.js";
import { choosePersonName, personName } from "../parts/people.ts";
import { name } from "../parts/sentence.js";
import { sign } from "../parts/sign.js";
import { backLink, bullets, summaryList } from "../parts/summary.ts";
import { compartmentField, enteredPerson, personFields, scannedPerson } from "./person-fields.ts";
import { t } from "./texts.ts";

const DAYS = [90, 365, 1826];

const durationText = (days: number): string => (DAYS.includes(days) ? t(`executor.days.${days}`) : t("sharing.days", { count: days }));

class ExecutorPage extends Page {
  #choice: ExecutorChoice | null = null;
  #status!: VitalStatus;
  #classes: Record<string, string> = {};
  #scannedName = "";

  override async load(): Promise<void> {
    [this.#choice, this.#status, this.#classes] = await Promise.all([executorOf(this.session), vitalStatus(this.session), classesOf(this.session)]);
  }

  override view(): unknown {
    const canChange = this.#status.stage === "living";
    if (this.path[0] === "choose" && canChange) return this.#form();
    const choice = this.#choice;
    return html`<h2>${t("executor.current")}</h2>
      ${choice ? this.#summary(choice) : html`<p>${t("executor.none")}</p>`}
      ${verified(this.#status.timeMs)}
      ${canChange ? html`<div class="buttons"><a class="button" href="#/executor/choose">${t(choice ? "executor.change" : "executor.choose")}</a>
        ${choice ? html`<button class="second" @click=${() => this.#remove()}>${t("executor.remove")}</button>` : nothing}</div>`
        : html`<p class="inset">${t("executor.locked")}</p>`}
      <h2>${t("executor.how")}</h2>
      ${bullets(["reported", "veto", "ends", "remains", "reversal"].map((step) => t(`executor.how.${step}`)))}`;
  }

  #summary({ executor, compartments, days }: ExecutorChoice): TemplateResult {
    return summaryList([
      [t("executor.who"), name(this.session, executor)],
      [t("executor.what"), begun(whatText({ classes: this.#classes, isOwn: true }, compartments))],
      [t("executor.duration"), durationText(days)],
    ]);
  }

  #form(): TemplateResult {
    const current = this.#choice?.executor;
    const person = { code: current ? personCode(current) : "", name: this.#scannedName || (current ? personName(this.session, current) : "") };
    const change = (values: FormValues): void => {
      this.#scannedName = scannedPerson(values.text("code")).name || this.#scannedName;
      this.requestUpdate();
    };
    return html`${backLink("#/executor", t("family.back"))}<h2>${t("executor.choose")}</h2>
      ${form({ button: t("executor.save"), change, submit: (values) => this.#save(values),
        fields: [...personFields(person), compartmentField(this.#classes),
          { name: "days", type: "radios", label: t("executor.form.duration"), value: "365", choices: DAYS.map((days) => ({ value: String(days), label: durationText(days) })) }] })}`;
  }

  async #save(values: FormValues): Promise<void> {
    const { session } = this;
    const executor = await enteredPerson(session, session.identity, values);
    await choosePersonName(session, executor, values.text("name"));
    await nameExecutor(session, { executor, compartments: values.list("compartments"), days: values.number("days") });
    location.replace("#/executor");
  }

  async #remove(): Promise<void> {
    const title = t("executor.remove");
    if (await sign({ title, button: title, danger: true, shows: html`<p>${t("executor.remove.effect")}</p>`, act: () => removeExecutor(this.session) })) await this.reload();
  }
}
customElements.define("cs-executor", ExecutorPage);
