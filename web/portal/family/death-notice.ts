// The notice above every patient page that an institution has reported the death of the user, or of someone in their care.

import { html, nothing, type PropertyValues, type TemplateResult } from "lit";
import { type VitalStatus, vetoDeath, vitalStatus } from "../../client/family.ts";
import type { Session } from "../../client/session.js";
import { listed, moment } from "../parts/language.js";
import { calledText, nameOf } from "../parts/names.js";
import { Part } from "../parts/part.js";
import { peopleChanges } from "../parts/people.ts";
import { sign } from "../parts/sign.js";
import { calledHere } from "../parts/whose.js";
import { knownRelations, refreshRelations } from "./relations.ts";
import { t } from "./texts.ts";

interface Report extends VitalStatus {
  patient: string;
  institutions: string[];
}

class DeathNotice extends Part {
  static override properties = { session: { attribute: false }, reports: { state: true }, isVetoed: { state: true } };
  declare session: Session;
  declare reports: Report[];
  declare isVetoed: boolean;
  #generation = 0;

  constructor() {
    super();
    this.reports = [];
    this.isVetoed = false;
  }

  override connectedCallback(): void {
    super.connectedCallback();
    peopleChanges.addEventListener("change", this.#refresh); // The shell refreshes the relations on each navigation.
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    peopleChanges.removeEventListener("change", this.#refresh);
  }

  override willUpdate(changed: PropertyValues): void {
    if (changed.has("session")) this.#refresh();
  }

  /** If the node does not answer, the earlier reports stay, and the page shows the error. */
  #refresh = (): void => void this.#load().catch(() => {});

  async #load(): Promise<void> {
    const { session } = this;
    const generation = ++this.#generation;
    const wards = knownRelations(session).filter(({ roles }) => roles.includes("guardian")).map(({ patient }) => patient);
    const reports = await Promise.all([session.identity, ...wards].map(async (patient) => {
      const status = await vitalStatus(session, patient);
      return { ...status, patient, institutions: await Promise.all(status.attesters.map(async (id) => calledText(await nameOf(session, id)))) };
    }));
    if (generation === this.#generation) this.reports = reports.filter(({ stage }) => stage !== "living");
  }

  override render(): TemplateResult {
    return html`${this.reports.map((report) => this.#report(report))}
      ${this.isVetoed ? html`<p class="told vetoed" role="status" tabindex="-1">${t("death.vetoed")}
        <button class="quiet" @click=${() => (this.isVetoed = false)}>${t("shell.understood")}</button></p>` : nothing}`;
  }

  #report(report: Report): TemplateResult {
    const { patient, stage, institutions, effectiveMs, guardianVetoed } = report;
    const isOwn = patient === this.session.identity;
    const whose = isOwn ? "own" : "ward";
    const values = { name: calledHere(this.session, patient), institutions: listed(institutions), when: moment(effectiveMs ?? 0) };
    return html`<section class="death-notice" role="alert">
      <p class="death-notice-title">${t(`death.title.${whose}`, values)}</p>
      <div><p>${t("death.reportedBy", values)} ${t(`death.stage.${stage}`, values)}</p>
        ${isOwn || !guardianVetoed
          ? html`<p>${t(`death.advice.${whose}`)}</p><button class="danger" @click=${() => this.#veto(report, whose)}>${t(`death.veto.${whose}`, values)}</button>`
          : html`<p>${t("death.vetoUsed")}</p>`}</div></section>`;
  }

  async #veto({ patient }: Report, whose: string): Promise<void> {
    const title = t(`death.veto.${whose}`, { name: calledHere(this.session, patient) });
    const isVetoed = await sign({ title, button: t("death.veto.confirm"), shows: html`<p>${t(`death.veto.effect.${whose}`)}</p>`,
      act: () => vetoDeath(this.session, patient) });
    if (!isVetoed) return;
    this.#generation++;
    [this.reports, this.isVetoed] = [this.reports.filter((report) => report.patient !== patient), true];
    this.dispatchEvent(new Event("vetoed"));
    refreshRelations(this.session).catch(() => {});
    await this.updateComplete;
    this.querySelector<HTMLElement>(".vetoed")?.focus();
  }
}
customElements.define("cs-death-notice", DeathNotice);
