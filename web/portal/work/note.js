// A note (`#/note/PATIENT`): into the chart of the patient whose name stands above it, and into no other, whatever other
// windows do. The patient is the address's, and a page is made anew for another address. The chart shows the same element in a panel.

import { html, nothing } from "lit";
import { documentOf, record } from "../../client/notes.js";
import { require } from "../../client/refused.js";
import { Staffroom } from "../../client/staffroom.js";
import { errorCallout } from "../parts/callout.ts";
import { moment, t } from "../parts/language.js";
import { short } from "../parts/names.js";
import { Page } from "../parts/page.js";
import { LOGGED_OUT } from "../parts/refusal.js";
import { clinicianSource } from "../records/clinician-source.ts";
import { SourceController } from "../records/controller.ts";
import "../records/release.ts";
import { chosenMeta } from "./note-categories.ts";
import { ELSEWHERE, Keeper } from "./note-keeper.js";
import { banner, entitle, patientOf } from "./patient.js";

/** The login has ended, here or at the hospital. */
const OVER = new Set([...LOGGED_OUT, "identity.session_over"]);

class Note extends Page {
  static properties = { chart: { attribute: false }, text: { state: true }, keeping: { state: true }, busy: { state: true }, problem: { state: true }, recordedMs: { state: true } };

  constructor() {
    super();
    /** The chart in whose panel the note is written, or null on the note's own page. @type {import("../chart/extensions.ts").ChartPage | null} */
    this.chart = null;
    this.text = "";
    this.keeping = "";
    this.busy = false;
    /** @type {any} */
    this.problem = null;
    this.recordedMs = 0;
    /** Whether everybody who may read the chart sees it already. */
    this.isShown = false;
    /** @type {import("./patient.js").Attended} */
    this.whose = null;
    /** @type {Keeper} */
    this.keeper = null;
    /** The chart, which shows the recorded note and whether it will count as confirmed. @type {import("../records/clinician-source.ts").ClinicianSource | null} */
    this.source = null;
    /** The identifier of the note that was recorded. */
    this.identifier = "";
    new SourceController(this, () => this.source);
  }

  async load() {
    const [id, purpose] = this.path;
    const room = new Staffroom(this.shift.fhir);
    this.keeper ??= new Keeper(room, id, () => (this.keeping = this.keeper.state));
    const [whose, kept] = await Promise.all([patientOf(this.shift, room, id, purpose), this.keeper.begin()]);
    [this.whose, this.text] = [whose, kept];
    this.source = clinicianSource(this.shift, id, whose.purpose || undefined, { isRequested: false });
    room.attend(whose, whose.purpose).catch(() => {}); // handing over can do without
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    this.last = null; // whoever comes back writes on in what is kept
    if (this.keeper) this.shift.finishes(this.#leave());
  }

  // Somebody may not have seen, or not have minded, that another window wrote too.
  async #leave() {
    if (this.#isElsewhere) await this.#join();
    await this.keeper.leave();
  }

  get #isElsewhere() {
    return this.keeper.refusal?.code === ELSEWHERE;
  }

  #type(text) {
    this.text = text;
    this.keeper.type(text);
  }

  // Another window wrote about the same patient: both texts stay.
  async #join() {
    this.problem = null;
    try {
      const other = await this.keeper.begin();
      this.#type(other.includes(this.text) ? other : [other, this.text].filter((one) => one.trim()).join("\n\n"));
      await this.keeper.flush();
    } catch (error) {
      this.problem = error;
    }
  }

  async #record(event) {
    event.preventDefault();
    [this.busy, this.problem] = [true, null];
    try {
      await this.keeper.flush();
      if (this.keeper.refusal || (await this.keeper.isBehind())) return; // the page says why
      require(this.keeper.kept?.text === this.text, "rpc.unreachable", this.shift.fhir.base); // what is recorded is what stands here
      // Who heard no answer records again: the same note is there once.
      const note = documentOf(this.whose.id, this.shift, this.keeper.kept, this.chart?.encounter);
      const meta = await chosenMeta(this, this.text);
      this.isShown = await record(this.shift.fhir, { ...note, ...(meta && { meta }) }, this.whose.purpose);
      this.identifier = note.identifier[0].value;
      await this.source.refresh();
      this.recordedMs = Date.now();
      await this.keeper.end();
    } catch (error) {
      this.problem = error;
    } finally {
      this.busy = false;
    }
  }

  /** Records a note that has text, and returns whether nothing is left to record. */
  async save() {
    if (this.text.trim() && !this.recordedMs && !this.busy) await this.#record(new Event("submit"));
    return !this.text.trim() || this.recordedMs > 0;
  }

  view() {
    const { id, name, purpose } = this.whose;
    const heading = this.chart ? nothing : banner(this.whose);
    if (this.recordedMs) {
      return html`${heading}<p class="told" role="status">${t("note.recorded", { name: name || short(id), when: moment(this.recordedMs) })}
          ${this.isShown ? nothing : t("note.later")}</p>
        ${this.#release()}
        <div class="buttons">${this.chart ? nothing : html`<a class="button" href="#/chart/${[id, purpose].filter(Boolean).join("/")}">${t("note.chart")}</a>`}
          <a class="button second" href="#/handover/${id}">${t("note.handover")}</a></div>`;
    }
    const { refusal } = this.keeper;
    const isElsewhere = this.#isElsewhere;
    return html`${heading}
      <form class="note" @submit=${(event) => this.#record(event)}>
        ${this.source.hasWriteBasis ? nothing : html`<p class="chart-notice">${t("note.unconfirmed")}</p>`}
        <label>${t("note.label", { name: name || short(id) })}
          <textarea rows="12" required autofocus .value=${this.text} ?disabled=${this.busy} aria-describedby="note-kept"
            @input=${(event) => this.#type(event.target.value)} @blur=${() => this.keeper.flush()}></textarea></label>
        <p class="hint" id="note-kept" role="status">${this.keeping ? t(`note.${this.keeping}`) : t("note.keeps")}</p>
        <cs-note-categories .fhir=${this.shift.fhir} .text=${this.text}></cs-note-categories>
        ${isElsewhere ? errorCallout(html`<p>${t("note.elsewhere")}</p>
          <button type="button" class="quiet" @click=${() => this.#join()}>${t("note.join")}</button>`) : nothing}
        ${OVER.has(refusal?.code) ? errorCallout(html`<p>${t("note.over")}</p>
          <button type="button" class="quiet" @click=${() => this.dispatchEvent(new Event("lock", { bubbles: true }))}>${t("shell.login")}</button>`)
          : html`<cs-refusal .error=${isElsewhere ? this.problem : refusal ?? this.problem}></cs-refusal>`}
        <div class="buttons"><button ?disabled=${this.busy || isElsewhere}>${this.busy ? t("shell.working") : t("note.record")}</button>
          ${this.text ? html`<button type="button" class="quiet" ?disabled=${this.busy} @click=${() => this.#discard()}>${t("note.discard")}</button>` : nothing}</div>
      </form>`;
  }

  #release() {
    const note = this.source.records.find(({ resource }) => resource.identifier?.[0]?.value === this.identifier);
    return note ? html`<cs-release .source=${this.source} .record=${note}></cs-release>` : nothing;
  }

  updated() {
    if (this.whose && this.isConnected && !this.chart) entitle(this.whose);
  }

  async #discard() {
    if (!confirm(t("note.discard.sure"))) return;
    [this.busy, this.problem] = [true, null];
    try {
      await this.keeper.end();
      this.text = "";
    } catch (error) {
      this.problem = error;
      this.#type(this.text);
    }
    this.busy = false;
  }
}
customElements.define("cs-note", Note);
