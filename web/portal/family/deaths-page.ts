// The staff page on which a licensed clinician attests or reverses a death. `#/deaths` finds the patient, and `#/deaths/ID` acts.

import { html, nothing, type TemplateResult } from "lit";
import { type VitalStatus, vitalStatus } from "../../client/family.ts";
import { Staffroom } from "../../client/staffroom.js";
import { form } from "../parts/form.ts";
import { moment } from "../parts/language.js";
import { verified } from "../parts/marks.js";
import { Page } from "../parts/page.js";
import { patientPicker } from "../parts/patient-picker.ts";
import { name } from "../parts/sentence.js";
import { backLink, summaryList } from "../parts/summary.ts";
import { tag } from "../parts/tag.ts";
import { idIn } from "../work/chart-source.js";
import { type Attended, banner, patientOf } from "../work/patient.js";
import { t } from "./texts.ts";

const TONES = { living: "neutral", attested: "warning", pending: "warning", deceased: "bad" } as const;

class DeathsPage extends Page {
  #recent: { id: string; name: string }[] = [];
  #person: Attended | null = null;
  #status!: VitalStatus;
  #notice = "";

  override async load(): Promise<void> {
    const [room, id] = [new Staffroom(this.shift.fhir), idIn(this.path[0] ?? "")];
    if (!id) {
      this.#recent = (await room.patients()).filter((one) => one.name);
      return;
    }
    [this.#person, this.#status] = await Promise.all([this.#person ?? patientOf(this.shift, room, id), vitalStatus(this.session, id)]);
  }

  override view(): unknown {
    return this.#person ? this.#patient(this.#person) : this.#search();
  }

  #search(): TemplateResult {
    return html`${patientPicker({ shift: this.shift, isNetworkWide: true, pick: (patient) => patient && (location.hash = `#/deaths/${patient.id}`) })}
      ${this.#recent.length ? html`<h2>${t("deaths.recent")}</h2>
        <ul class="people">${this.#recent.map((one) => html`<li><a href="#/deaths/${one.id}"><b>${one.name}</b></a></li>`)}</ul>` : nothing}`;
  }

  #patient(person: Attended): TemplateResult {
    const { stage, attesters, effectiveMs, objector, timeMs } = this.#status;
    const { institution } = this.shift;
    const hasAttested = attesters.includes(institution);
    const canAttest = effectiveMs === null && !hasAttested;
    const canReverse = stage !== "living" && (hasAttested || objector !== institution);
    return html`${backLink("#/deaths", t("family.back"))}${banner(person)}
      ${this.#notice ? html`<p class="told" role="status">${t(this.#notice)}</p>` : nothing}
      ${summaryList([
        [t("deaths.status"), tag(t(`deaths.stage.${stage}`), TONES[stage])],
        [t("deaths.attesters"), attesters.length ? attesters.map((id) => html`<div>${name(this.session, id)}</div>`) : ""],
        [t("deaths.effective"), effectiveMs === null ? "" : moment(effectiveMs)],
        [t("deaths.objector"), objector && name(this.session, objector)],
      ])}
      ${verified(timeMs)}
      ${canAttest ? this.#action(person, "attestation", t(attesters.length ? "deaths.attestation.second" : "deaths.attestation.first")) : nothing}
      ${canReverse ? this.#action(person, "reversal", t(hasAttested || objector ? "deaths.reversal.alone" : "deaths.reversal.together")) : nothing}`;
  }

  #action({ id }: Attended, action: "attestation" | "reversal", effect: string): TemplateResult {
    const { fhir } = this.shift;
    const submit = async (): Promise<void> => {
      const { stage } = await fhir.post(`${fhir.base.replace(/fhir$/, "staff")}/deaths/${id}/${action}`, {});
      this.#notice = action === "reversal" && stage !== "living" ? "deaths.disputed" : `deaths.${action}.done`;
      await this.reload(".told");
    };
    return html`<h2>${t(`deaths.${action}`)}</h2><p>${effect}</p>
      ${form({ button: t(`deaths.${action}`), isDestructive: action === "attestation", submit,
        fields: [{ name: "confirmed", type: "checkbox", label: t(`deaths.${action}.confirm`) }] })}`;
  }
}
customElements.define("cs-deaths", DeathsPage);
