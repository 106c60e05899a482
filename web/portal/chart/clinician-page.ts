// A clinician's chart at `#/chart/ID`. `#/chart/ID/HPAYMT` opens it for another purpose, and `#/chart/ID/BTG` in an emergency.

import { html, nothing, type TemplateResult } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { repeat } from "lit/directives/repeat.js";
import { Staffroom } from "../../client/staffroom.js";
import "../care-plans/panel.ts";
import "../family/chart-notice.ts";
import "../inbox/following-panel.ts";
import { successCallout } from "../parts/callout.ts";
import { recordedDay, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { clinicianSource, SourceController, type ClinicianSource } from "../records/index.ts";
import type { Shift } from "../shift/shift.js";
import { PURPOSES } from "../work/asking.js";
import { idIn, remembered } from "../work/chart-source.js";
import "../work/note.js";
import { entitle } from "../work/patient.js";
import { acceptance } from "./acceptance.ts";
import { allergyConfirmation } from "./allergy-confirmation.ts";
import type { KnownIdentity } from "./banner.ts";
import type { PortalChart } from "./context.ts";
import "./decision-support.ts";
import { type ChartAction, type ChartExtension, type ChartPage, loadExtensions, type PanelValues } from "./extensions.ts";
import "./new-entry.ts";
import { RECORDS_PANEL, takePanel } from "./open-chart.ts";
import { OpenItems } from "./workspace/open-items.ts";
import "./workspace/workspace.ts";
import type { WorkspaceAdditions } from "./workspace/workspace.ts";

export class ClinicianPage extends Part implements ChartPage {
  // The shell sets these before it attaches the page.
  declare shift: Shift;
  declare path: string[];

  protected readonly controller = new SourceController(this, () => this.#source);
  /** Whether the reader has asked for this chart, so that the access log should show a refusal. */
  protected readonly isRequested: boolean = true;
  #source: ClinicianSource | null = null;
  /** The name under which the patient was last added to the handover list. */
  #attendedName: string | null = null;
  chart: PortalChart | null = null;
  /** It is null if this is the reader's first visit, and undefined until the gateway has answered. */
  #lastVisitMs: number | null | undefined;
  #inboxRecordIds: string[] = [];
  #extensions: ChartExtension[] = [];
  #extensionError: unknown;
  /** The values of the open panels by their action's id, in the order in which they were opened. */
  readonly #panels = new Map<string, PanelValues>();
  readonly #openers = new Map<string, HTMLElement>();
  readonly #openItems = new OpenItems(this);
  #confirmation = "";
  #itemActions: WorkspaceAdditions["itemActions"];

  get source(): ClinicianSource {
    return this.#source!;
  }

  get patient(): string {
    return this.source.patient;
  }

  /** The shell assigns its own `patient` to every page. Only the address decides whose chart this is. */
  set patient(_ignored: string) {}

  get patientName(): string {
    return this.chart?.banner.name || (remembered(this.shift, this.patient)?.name ?? "");
  }

  get encounter(): object | null {
    return this.#extensions.map((extension) => extension.encounter?.()).find(Boolean) ?? null;
  }

  override connectedCallback(): void {
    super.connectedCallback();
    const [id = "", purpose = PURPOSES[0]] = this.path;
    if (!idIn(id)) return location.replace("#/patients");
    this.#source = clinicianSource(this.shift, idIn(id), purpose.toUpperCase(), { isRequested: this.isRequested });
    const panel = takePanel(this.shift, this.patient);
    if (panel?.id === RECORDS_PANEL) this.#inboxRecordIds = panel.values.records.split(",").filter(Boolean);
    else if (panel) this.#panels.set(panel.id, panel.values);
    void this.#extend();
  }

  async #extend(): Promise<void> {
    const { extensions, error } = await loadExtensions(this).catch((failure: unknown) => ({ extensions: [], error: failure }));
    [this.#extensions, this.#extensionError] = [[...extensions, allergyConfirmation(this), acceptance(this)], error];
    this.#itemActions = (item, isBrief) => this.#extensions.map((extension) => extension.itemActions?.(item, isBrief));
    this.requestUpdate();
  }

  openPanel(id: string, values?: PanelValues): void {
    const opener = document.activeElement?.closest(".menu")?.querySelector("summary") ?? document.activeElement;
    if (!this.#panels.has(id) && opener instanceof HTMLElement) this.#openers.set(id, opener);
    this.#panels.set(id, values ?? this.#panels.get(id) ?? {});
    this.#confirmation = "";
    void this.#focus(`#panel-${id}`);
  }

  closePanel(id: string, confirmation = ""): void {
    this.#panels.delete(id);
    this.#confirmation = confirmation;
    void this.#focus(confirmation ? ".chart-confirmation" : "#chart-panel", confirmation ? undefined : this.#openers.get(id));
  }

  /** Focuses `preferred` if it is still on the screen, and otherwise the element that the selector finds. */
  async #focus(selector: string, preferred?: HTMLElement): Promise<void> {
    this.requestUpdate();
    await this.updateComplete;
    await this.querySelector<Part>(":scope > *")?.updateComplete;
    (preferred && this.contains(preferred) && preferred.checkVisibility() ? preferred : this.querySelector<HTMLElement>(selector))?.focus();
  }

  /** Escape closes the form that has the focus. It does not end a video call, or close a form behind a dialog. */
  #closeOnEscape(event: KeyboardEvent, id: string): void {
    const panel = event.currentTarget as HTMLElement;
    if (event.key === "Escape" && !event.isComposing && !event.defaultPrevented && !panel.querySelector("video, dialog[open]")) this.closePanel(id);
  }

  /** Returns what the institution's own patient lists say, which is available without consent. */
  #listed(patient: string): KnownIdentity {
    const { name = "", born = "", sex = "", numbers = [] } = remembered(this.shift, patient) ?? {};
    return { name, born: born && recordedDay(born), sex: sex && t(`person.sex.${sex}`), numbers };
  }

  /** Names the browser tab after the patient, adds them to the shift's handover list, and learns of the last visit. */
  #identify(): void {
    const source = this.#source;
    if (!source || !this.isConnected) return;
    const person = { id: source.patient, name: this.patientName };
    entitle(person);
    void this.#openItems.update();
    if (source.loading || !source.scope || source.access !== "open" || person.name === this.#attendedName) return;
    this.#attendedName = person.name;
    new Staffroom(this.shift.fhir).attend(person, source.purpose).then(({ last_visit_ms: lastVisitMs }) => {
      if (this.#lastVisitMs === undefined) this.#lastVisitMs = lastVisitMs ?? null;
      this.requestUpdate();
    }, () => {}); // The chart works without the handover list, and then marks nothing as new.
  }

  protected readonly described = ({ detail }: CustomEvent<PortalChart>): void => {
    this.chart = detail;
    this.requestUpdate();
  };

  override updated(): void {
    // The view describes new records in its own update, and the name comes from that description.
    void this.querySelector<Part>("cs-workspace")?.updateComplete.then(() => this.#identify());
  }

  #actions(): ChartAction[] {
    const { rolePurpose, scope, access, records } = this.source;
    const note: ChartAction = {
      id: "note", label: t("chart.note"), isHidden: !(scope && access === "open") && records.length === 0,
      panel: () => html`<cs-note .session=${this.shift.session} .shift=${this.shift} .path=${[this.patient, this.source.purpose]} .chart=${this}></cs-note>`,
    };
    const entries = ["order", "refer", "entry"].map((id): ChartAction =>
      ({ id, label: t(`chart.${id}`), isHidden: note.isHidden, panel: ({ kind }) => keyed(kind, html`<cs-new-entry .chart=${this} .panel=${id} .initialKind=${kind}></cs-new-entry>`) }));
    const added = this.#extensions.flatMap((extension) => extension.actions?.() ?? []);
    const plans: ChartAction = {
      id: "plans", label: t("chart.plans"), isHidden: true, hasLink: true,
      panel: () => html`<cs-plan-panel .chart=${this} .canPrescribe=${added.some(({ id }) => id === "prescribe")}></cs-plan-panel>`,
    };
    const cards: ChartAction = {
      id: "cards", label: t("chart.cards"), isHidden: true, hasLink: true, panel: () => html`<cs-decision-support .chart=${this}></cs-decision-support>`,
    };
    const following: ChartAction = {
      id: "following", label: t("chart.following"), isHidden: true, hasLink: true, panel: () => html`<cs-following-panel .chart=${this}></cs-following-panel>`,
    };
    // A role that shows only part of the chart cannot write to it, declare an emergency or use a wider consent.
    return [...(rolePurpose ? [] : [note, ...entries, plans, cards, following]), ...added];
  }

  /** Whether the role opens no chart but has an action in it, as a receptionist who books appointments does. */
  get #hasOnlyPanels(): boolean {
    const isDenied = (this.source.failure as { code?: string } | null)?.code === "policy.denied";
    return isDenied && this.#extensions.some((extension) => extension.actions?.().length);
  }

  #notices(): TemplateResult {
    const { source } = this;
    return html`<cs-chart-death-notice .shift=${this.shift} .patient=${source.patient}></cs-chart-death-notice>
      ${this.#hasOnlyPanels ? html`<p class="chart-notice">${t("chart.onlyActions")}</p>` : nothing}
      ${this.#extensions.map((extension) => extension.notice?.())}
      ${this.#extensionError ? html`<p class="chart-notice">${t("chart.actionsFailed")}
        <button class="link" @click=${() => this.#extend()}>${t("chart.actionsRetry")}</button></p>` : nothing}
      ${successCallout(this.#confirmation, "chart-confirmation")}`;
  }

  /** Renders the open panels. They are keyed and keep their order, so a video call continues while another panel opens. */
  #sidePanels(actions: ChartAction[]): TemplateResult | undefined {
    const openActions = [...this.#panels.keys()].flatMap((id) => actions.find((action) => action.id === id) ?? []);
    if (!openActions.length) return undefined;
    return html`${repeat(openActions, ({ id }) => id, ({ id, label, panel }) => html`<section class="side-panel" aria-labelledby="panel-${id}"
      @keydown=${(event: KeyboardEvent) => this.#closeOnEscape(event, id)}>
      <header><h2 id="panel-${id}" tabindex="-1">${label}</h2>
        <button class="quiet" aria-describedby="panel-${id}" @click=${() => this.closePanel(id)}>${t("chart.closePanel")}</button></header>
      ${panel(this.#panels.get(id) ?? {})}</section>`)}`;
  }

  override render(): TemplateResult | typeof nothing {
    const source = this.#source;
    if (!source) return nothing;
    const actions = this.#actions();
    const additions: WorkspaceAdditions = {
      actions, openPanels: [...this.#panels.keys()], openPanel: (id, values) => this.openPanel(id, values), side: this.#sidePanels(actions),
      notice: this.#notices(), visits: this.#extensions.flatMap((extension) => extension.visits?.() ?? []), itemActions: this.#itemActions,
      hasOnlyPanels: this.#hasOnlyPanels, lastVisitMs: this.#lastVisitMs, inboxRecordIds: this.#inboxRecordIds, openItems: this.#openItems,
    };
    return this.layout(this.#listed(source.patient), additions);
  }

  /** The inbox replaces this layout, and keeps the actions and their forms. */
  protected layout(known: KnownIdentity, additions: WorkspaceAdditions): TemplateResult {
    return html`<cs-workspace .source=${this.source} .known=${known} .additions=${additions} @described=${this.described}></cs-workspace>`;
  }
}
customElements.define("cs-chart", ClinicianPage);
