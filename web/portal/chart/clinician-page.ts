// A clinician's chart at `#/chart/ID`. `#/chart/ID/HPAYMT` opens it for another purpose, and `#/chart/ID/BTG` in an emergency.

import { html, nothing, type TemplateResult } from "lit";
import { Staffroom } from "../../client/staffroom.js";
import "../family/chart-notice.ts";
import { recordedDay, t } from "../parts/language.js";
import { short } from "../parts/names.js";
import { Part } from "../parts/part.js";
import "../records/chart-asking.ts";
import { clinicianSource, SourceController, type ClinicianSource } from "../records/index.ts";
import type { Shift } from "../shift/shift.js";
import { PURPOSES } from "../work/asking.js";
import { idIn, remembered } from "../work/chart-source.js";
import { entitle } from "../work/patient.js";
import type { Identity } from "./banner.ts";
import type { PortalChart } from "./context.ts";
import "./view.ts";

class ClinicianPage extends Part {
  // The shell sets these before it attaches the page.
  declare shift: Shift;
  declare path: string[];

  protected readonly controller = new SourceController(this, () => this.#source);
  #source: ClinicianSource | null = null;
  /** The name under which the patient was last added to the handover list. */
  #attendedName: string | null = null;
  #chartName = "";

  override connectedCallback(): void {
    super.connectedCallback();
    const [id = "", purpose = PURPOSES[0]] = this.path;
    if (idIn(id)) this.#source = clinicianSource(this.shift, idIn(id), purpose.toUpperCase());
    else location.replace("#/patients");
  }

  /** Returns what the institution's own patient lists say, which is available without consent. */
  #listed(patient: string): Partial<Identity> {
    const { name = "", born = "", sex = "", numbers = [] } = remembered(this.shift, patient) ?? {};
    const identifiers = numbers.length ? numbers.map((value) => ({ label: "", value })) : [{ label: "", value: short(patient) }];
    return { name, born: born && recordedDay(born), sex: sex && t(`person.sex.${sex}`), identifiers };
  }

  /** Names the browser tab after the patient, and adds them to the shift's handover list. */
  #identify(): void {
    const source = this.#source;
    if (!source || !this.isConnected) return;
    const person = { id: source.patient, name: this.#chartName || (remembered(this.shift, source.patient)?.name ?? "") };
    entitle(person);
    if (source.loading || !source.scope || source.access !== "open" || person.name === this.#attendedName) return;
    this.#attendedName = person.name;
    new Staffroom(this.shift.fhir).attend(person, source.purpose).catch(() => {}); // The chart works without the handover list.
  }

  #described = ({ detail }: CustomEvent<PortalChart>): void => {
    this.#chartName = detail.banner.name;
    this.requestUpdate();
  };

  override updated(): void {
    // The view describes new records in its own update, and the name comes from that description.
    void this.querySelector<Part>("cs-chart-view")?.updateComplete.then(() => this.#identify());
  }

  override render(): TemplateResult | typeof nothing {
    const source = this.#source;
    if (!source) return nothing;
    const notePath = [source.patient, ...this.path.slice(1)].join("/");
    // A role that shows only part of the chart cannot write a note, declare an emergency or use a wider consent.
    const actions = source.rolePurpose ? nothing : html`${(source.scope && source.access === "open") || source.records.length > 0 ? html`<a class="button quiet" href="#/note/${notePath}">${t("chart.note")}</a>` : nothing}
      <a class="button quiet" href="#/glass/${source.patient}">${t("chart.glass")}</a>`;
    const request = html`<cs-chart-death-notice .session=${this.shift.session} .patient=${source.patient}></cs-chart-death-notice>
      ${source.rolePurpose ? nothing : html`<cs-chart-asking class=${source.access} .source=${source}></cs-chart-asking>`}`;
    return html`<cs-chart-view .source=${source} .known=${this.#listed(source.patient)} .additions=${{ actions, notice: request }}
      @described=${this.#described}></cs-chart-view>`;
  }
}
customElements.define("cs-chart", ClinicianPage);
