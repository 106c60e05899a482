// The frame of a page: its tabs, its heading and its element. Each page, path and patient gets a new element.

import { html, nothing, type PropertyValues, type TemplateResult } from "lit";
import { keyed } from "lit/directives/keyed.js";
import type { Session } from "../client/session.js";
import type { Listed } from "./areas.js";
import "./family/death-notice.ts";
import { refreshRelations, rolesFor } from "./family/relations.ts";
import { isAboutLogin, limitView, restrictionOf, restrictionView } from "./family/restrictions.ts";
import type { Home } from "./home.js";
import { subMenu } from "./menu.ts";
import { about, has, t } from "./parts/language.js";
import type { Page } from "./parts/page.js";
import { Part } from "./parts/part.js";
import { peopleChanges, personName, useNamesOf } from "./parts/people.ts";
import "./parts/refusal.js";
import { backLink } from "./parts/summary.ts";
import "./parts/whose.js";
import "./patient/overview.ts";
import { homePrescriptions } from "./records/load-order.ts";
import type { Shift } from "./shift/shift.js";

const PREFETCH_DELAY_MS = 3_000;

/** Returns whether the browser asks sites to save data. The portal then loads only the pages that the reader opens. */
const savesData = (): boolean => Boolean((navigator as { connection?: { saveData: boolean } }).connection?.saveData);

class Place extends Part {
  static override properties = Object.fromEntries(
    ["pages", "page", "path", "session", "home", "shift", "patient", "refusal", "restriction"].map((name) => [name, { attribute: false }]),
  );

  declare pages: Listed[];
  declare page: Listed;
  declare path: string[];
  declare session: Session;
  declare home: Home | null;
  declare shift: Shift;
  declare patient: string;
  /** The error that kept the page's script from loading. */
  declare refusal: unknown;
  /** The key of the text that explains why the page is not available for the selected person. */
  declare restriction: string | null;
  #latestRequest = 0;
  /** The last element for each patient and address. Its content stays readable while the node is unreachable. */
  readonly #elements = new Map<string, Page>();

  get #hasSwitcher(): boolean {
    return Boolean(this.home) && !isAboutLogin(this.page);
  }

  get #isForOther(): boolean {
    return this.#hasSwitcher && this.patient !== this.session.identity;
  }

  get #container(): HTMLElement {
    return this.querySelector(".page") as HTMLElement;
  }

  readonly #showName = (): void => this.requestUpdate();

  override connectedCallback(): void {
    super.connectedCallback();
    peopleChanges.addEventListener("change", this.#showName);
  }

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    peopleChanges.removeEventListener("change", this.#showName);
  }

  override willUpdate(): void {
    if (this.home) useNamesOf(this.session, this.home);
  }

  override render(): TemplateResult {
    const { page, pages, path, session, home, patient, restriction } = this;
    const isForOther = this.#isForOther;
    const isHome = Boolean(home) && page.name === "home";
    const personShown = isHome && (isForOther ? personName(session, patient) : session.wallet.label);
    const lead = has(`${page.name}.lead`) && !restriction ? html`<p class="lead">${about(!isForOther, `${page.name}.lead`)}</p>` : nothing;
    return html`${home ? html`<cs-death-notice .session=${session} @vetoed=${() => this.#show()}></cs-death-notice>` : nothing}
      ${page.parent ? backLink(`#/${page.parent}`, t(`${page.parent}.title`)) : this.shift ? nothing : subMenu(pages, page)}
      <header class="title"><h1 tabindex="-1">${personShown ? html`<bdi>${personShown}</bdi>` : about(!isForOther, `${page.name}.title`)}</h1>${lead}</header>
      ${this.#hasSwitcher ? html`<cs-whose .session=${session} .patient=${patient} .isCompact=${isHome}></cs-whose>` : nothing}
      <cs-refusal .error=${this.refusal}></cs-refusal>
      ${home && pages.length ? keyed(patient, html`<cs-overview .session=${session} .home=${home} .patient=${patient} .pages=${pages} .page=${page} .path=${path}
        .savesData=${savesData()}></cs-overview>`) : nothing}
      ${isForOther && restriction ? restrictionView(session, patient, restriction) : nothing}
      <div class="page"></div>
      ${isForOther && !restriction ? limitView(session, patient, page) : nothing}`;
  }

  override updated(changed: PropertyValues): void {
    // One person's records must never appear under another person's name.
    // A page that waits for its script or for the roles takes a moment, and the previous page must not appear under its heading.
    const isDelayed = this.#isForOther || !customElements.get(this.page.element);
    if (changed.has("patient") || (changed.has("page") && isDelayed)) this.#container.replaceChildren();
    if (["page", "path", "session", "patient"].some((name) => changed.has(name))) void this.#show();
  }

  async #show(): Promise<void> {
    const { page, path, session, home, shift } = this;
    const patient = page.isOwn ? session.identity : this.patient;
    const [request, container] = [++this.#latestRequest, this.#container];
    delete container.dataset.shown;
    [this.refusal, this.restriction] = [null, null];
    // If the node does not answer, the earlier roles apply, and the page shows the error.
    const loadRoles = () => (home ? refreshRelations(session).catch(() => {}) : null);
    const isOwnHome = page.name === "home" && !this.#isForOther;
    const roles = isOwnHome ? null : loadRoles();
    if (isOwnHome) homePrescriptions.begin();
    else homePrescriptions.end();
    let replacement;
    try {
      [replacement] = await Promise.all([page.replacement?.(shift, path), page.load(), this.#isForOther && roles]);
    } catch (error) {
      if (this.#latestRequest !== request) return;
      container.replaceChildren();
      this.refusal = error;
      return;
    }
    if (this.#latestRequest !== request) return;
    this.restriction = this.#isForOther ? restrictionOf(page, rolesFor(session, this.patient)) : null;
    if (this.restriction) {
      container.replaceChildren();
      container.dataset.shown = page.name;
      return;
    }
    const address = [patient, page.name, ...path].join("/");
    const last = this.#elements.get(address)?.last ?? null;
    const element = Object.assign(document.createElement(replacement ?? page.element) as Page, { path, session, home, shift, patient, last, listed: page, allPages: this.pages });
    this.#elements.set(address, element);
    container.replaceChildren(element);
    for (const [key, earlier] of this.#elements) if (!earlier.last && earlier !== element) this.#elements.delete(key);
    container.dataset.shown = page.name;
    if (isOwnHome) void homePrescriptions.ended().then(loadRoles);
    // Many visits end on *Home*, and a patient's other pages must not compete with her records for a slow connection.
    if (savesData() || page.name === "home") return;
    setTimeout(() => this.pages.forEach((other) => other.load().catch(() => {})), shift ? 0 : PREFETCH_DELAY_MS);
  }
}
customElements.define("cs-place", Place);
