// What waits for somebody who begins: patients that a colleague hands over, and notes that their last session cut off.
//
//   html`<cs-handover-waiting .shift=${this.shift} @settled=${() => …}></cs-handover-waiting>`
//
// `settled` says that nothing more appears here, and moves what stands below.

import { html, nothing } from "lit";
import { Staffroom } from "../../client/staffroom.js";
import { requestPanel } from "../chart/open-chart.ts";
import { t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { short } from "../parts/names.js";

const PATIENT = /^[0-9a-f]{32}$/;

class Waiting extends Part {
  static properties = { shift: { attribute: false }, count: { state: true }, notes: { state: true } };

  constructor() {
    super();
    /** @type {import("../shift/shift.js").Shift} */
    this.shift = null;
    /** Patients who are handed over. */
    this.count = 0;
    /** Patients with a note that is not finished. @type {{id: string, name: string, purpose: string}[]} */
    this.notes = [];
  }

  async connectedCallback() {
    super.connectedCallback();
    const room = new Staffroom(this.shift.fhir);
    const [handovers, unfinished, attended] = await Promise.all([room.handovers(), room.unfinished(), room.patients()]).catch(() => [[], [], []]); // their own pages say why
    const fresh = handovers.filter((one) => one.taker === this.shift.practitioner && !one.confirmed_ms);
    this.count = fresh.reduce((sum, one) => sum + one.lines.length, 0);
    const names = new Map(attended.map((one) => /** @type {[string, string]} */ ([one.id, one.name])));
    this.notes = unfinished.filter((one) => PATIENT.test(one)).map((id) => ({ id, name: names.get(id) || short(id),
      purpose: attended.find((patient) => patient.id === id)?.purpose ?? "" }));
    await this.updateComplete;
    this.dispatchEvent(new Event("settled"));
  }

  render() {
    return html`${this.count ? html`<p class="told"><a href="#/handover">${t("handover.waits", { count: this.count })}</a></p>` : nothing}
      ${this.notes.map(({ id, name, purpose }) => html`<p class="told"><a href="#/chart/${[id, purpose].filter(Boolean).join("/")}"
        @click=${() => requestPanel(this.shift, id, "note")}>${t("note.waits", { name })}</a></p>`)}`;
  }
}
customElements.define("cs-handover-waiting", Waiting);
