// The shell: who is logged in, which page is shown, and the navigation. A patient comes with a wallet, who works at an
// institution by its login; some pages are for everybody (areas.js).

import { html, nothing } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { Session } from "../client/session.js";
import { keepDecisions, leftOpen } from "./decisions.js";
import { LANGUAGES, language, moment, setLanguage, t } from "./parts/language.js";
import { genesisText, nodeAddress } from "./parts/node.js";
import { Part } from "./parts/part.js";
import "./parts/refusal.js";
import { pagesFor } from "./areas.js";
import { mainMenu } from "./menu.ts";
import { routeOf } from "./route.js";
import "./welcome.js";

const MINUTE_MS = 60 * 1000;
/** Without a touch, keys are forgotten. Somebody at work shares the screen with others. */
const IDLE_MS = { patient: 15 * MINUTE_MS, staff: 5 * MINUTE_MS };
const MARK = html`<svg viewBox="0 0 32 32" width="28" height="28" aria-hidden="true"><rect width="32" height="32" rx="9"/>
  <path d="M21.5 11.2a7.5 7.5 0 1 0 0 9.6"/><circle cx="16" cy="16" r="2.2"/></svg>`;

class Portal extends Part {
  static properties = {
    session: { state: true }, isPatient: { state: true }, patient: { state: true }, pages: { state: true }, open: { state: true },
    route: { state: true }, menu: { state: true }, told: { state: true }, isComing: { state: true }, refusal: { state: true },
  };

  #idle = 0;
  /** Which page got its title last, and which one. */
  #titled = "";

  constructor() {
    super();
    /** @type {import("./home.js").Home | null} */
    this.home = null;
    /** Of somebody at work. @type {import("./shift/shift.js").Shift | null} */
    this.shift = null;
    /** @type {Session | null} */
    this.session = null;
    /** What who is logged in finds in the navigation. @type {import("./areas.js").Listed[]} */
    this.pages = [];
    /** A page for everybody that somebody opened, with a session of nobody's.
     * @type {{page: import("./areas.js").Listed, session: Session} | null} */
    this.open = null;
    /** Whether somebody is on the way back from the institution's login. */
    this.isComing = new URLSearchParams(location.search).has("state");
    /** Why that came to nothing, or a page did not open. @type {any} */
    this.refusal = null;
    this.isPatient = false;
    /** The account's open recoveries at login. @type {import("./account/recoveries.ts").Recovery[]} */
    this.recoveries = [];
    this.patient = "";
    this.route = routeOf(location.hash);
    this.menu = false;
    /** What became of decisions that were left open. @type {{timeMs: number, stands: boolean}[]} */
    this.told = [];
  }

  /** The page of the address, of those that the reader has; null before the login. */
  get #page() {
    if (this.route.link !== null || this.route.name === "join") return null;
    return this.pages.find((one) => one.name === this.route.name) ?? this.open?.page ?? this.pages[0] ?? null;
  }

  connectedCallback() {
    super.connectedCallback();
    addEventListener("hashchange", () => this.#go());
    for (const sign of ["pointerdown", "keydown", "wheel"]) addEventListener(sign, () => this.#stir(), { passive: true });
    // Pages say whom they are about, where a person speaks for several.
    this.addEventListener("patient", (/** @type {any} */ { detail }) => (this.patient = detail));
    this.addEventListener("lock", () => this.lock());
    // Whoever talks by video touches nothing for long, and is there.
    this.addEventListener("stir", () => this.#stir());
    addEventListener("pagehide", () => {
      this.shift?.endNow();
      if (this.shift) this.lock();
    });
    if (this.isComing) this.#comeBack();
    else this.#seek();
  }

  async #comeBack() {
    let tokens = null;
    try {
      const [{ comeBack }, { Shift }] = await Promise.all([import("./shift/login.js"), import("./shift/shift.js")]);
      tokens = await comeBack();
      await this.work(await Shift.begin(tokens));
    } catch (error) {
      tokens?.end(); // nobody works with them
      this.refusal = error;
    }
    this.isComing = false;
    this.route = routeOf(location.hash);
  }

  /** @param {import("./shift/shift.js").Shift} shift */
  async work(shift) {
    const [{ staffPages }] = await Promise.all([import("./shift/staff-pages.ts"), import("./place.js")]);
    this.pages = await staffPages(shift);
    [this.shift, this.session, this.isPatient] = [shift, shift.session, false];
    this.#stir();
    this.#begin();
  }

  // An address that is not among the reader's own pages may be one for everybody.
  async #seek() {
    const { name, link } = this.route;
    this.refusal = null;
    if (this.open?.page.name === name) return;
    this.open = null;
    if (!name || link !== null || name === "join" || this.pages.some((one) => one.name === name)) return;
    try {
      const page = (await pagesFor("everybody", this.session)).find((one) => one.name === name);
      if (!page || !(nodeAddress() || page.isOffline)) return;
      const [session] = await Promise.all([this.session ?? nobodys(page), import("./place.js")]);
      if (this.route.name === name) this.open = { page, session };
    } catch (error) {
      this.refusal = error;
    }
  }

  /** @param {import("./home.js").Home} home */
  async enter(home) {
    const opening = Session.open({ nodes: nodeAddress(), genesis: home.kept.genesis, wallet: home.wallet });
    const [session, { admit }] = await Promise.all([opening, import("./account/login.ts"), import("./place.js")]);
    keepDecisions(session, home);
    const recoveries = await admit(session, home);
    [this.isPatient, this.recoveries] = [recoveries !== null, recoveries ?? []];
    // If this fails, the next login tries again.
    leftOpen(session, home).then((found) => (this.told = found), () => {});
    this.pages = this.isPatient ? await pagesFor("patient", session) : [];
    [this.home, this.session, this.patient, this.refusal] = [home, session, session.identity, null];
    this.#stir();
    this.#begin();
  }

  /** Forget the keys, and all that was read with them: they were in memory alone. */
  lock() {
    clearTimeout(this.#idle);
    const { shift } = this;
    if (shift) {
      this.updateComplete.then(() => shift.end()); // pages that go have something to keep
      // The next one here may be somebody else, and must not ask for this chart in their own name.
      history.replaceState(null, "", location.pathname);
      this.route = routeOf("");
    }
    [this.home, this.shift, this.session, this.patient, this.pages, this.menu, this.told] = [null, null, null, "", [], false, []];
    this.open = null; // it was read with these keys too
    this.#seek();
    /** @type {any} */ (this.querySelector("cs-open"))?.close();
  }

  #stir() {
    clearTimeout(this.#idle);
    if (this.session || this.route.link !== null) this.#idle = setTimeout(() => this.lock(), IDLE_MS[this.shift ? "staff" : "patient"]);
  }

  async #go() {
    [this.route, this.menu] = [routeOf(location.hash), false];
    await this.#seek();
    return this.#begin();
  }

  // Where reading begins: a screen reader goes on there.
  async #begin() {
    await this.updateComplete;
    this.querySelector("h1")?.focus();
    scrollTo(0, 0);
  }

  updated() {
    if (this.route.link !== null) import("./open.js");
    if (this.route.name === "join") import("./account/scanned.ts");
    const title = this.route.link !== null ? t("open.title") : this.#page ? t(`${this.#page.name}.title`) : t("shell.title");
    const titled = `${location.hash} ${title}`;
    if (titled === this.#titled) return; // the page may have given itself another one
    [this.#titled, document.title] = [titled, `${title} · Consilium`];
  }

  render() {
    return html`
      <a class="skip" href="#main" @click=${skip}>${t("shell.skip")}</a>
      <header class="top">
        <a class="mark" href="#/">${MARK} Consilium</a>
        ${this.session && this.route.link === null ? this.#who() : nothing}
      </header>
      <div class="frame ${this.pages.length && this.#page ? "" : this.#page ? "wide" : "alone"}">
        ${this.pages.length && this.#page ? this.#navigation() : nothing}
        <main id="main" tabindex="-1">${this.#recoveryAlert()}${this.#told()}<cs-refusal .error=${this.refusal}></cs-refusal>${this.#content()}</main>
      </div>
      <footer class="end">
        <p>${t(this.route.link === null ? "shell.promise" : "open.promise")}</p>
        <label>${t("shell.language")}
          <select @change=${(event) => setLanguage(event.target.value)}>
            ${Object.entries(LANGUAGES).map(([code, name]) =>
              html`<option value=${code} lang=${code} ?selected=${code === language()}>${name}</option>`)}
          </select>
        </label>
      </footer>`;
  }

  #who() {
    return html`<div class="who">
      <span>${this.shift?.name || this.session.wallet.label}</span>
      <button class="quiet" @click=${() => this.lock()}>${t("shell.lock")}</button>
      ${this.pages.length ? html`<button class="quiet menu" aria-expanded=${this.menu} aria-controls="navigation"
        @click=${() => (this.menu = !this.menu)}>${t("shell.menu")}</button>` : nothing}
    </div>`;
  }

  #navigation() {
    return html`<nav id="navigation" class=${this.menu ? "open" : ""} aria-label=${t("shell.menu")}>
      ${mainMenu(this.pages, this.#page)}
    </nav>`;
  }

  #recoveryAlert() {
    return this.home && this.isPatient ? keyed(this.session, html`<cs-recovery-alert .session=${this.session} .initial=${this.recoveries}></cs-recovery-alert>`) : nothing;
  }

  #told() {
    return this.told.map(({ timeMs, stands }) => html`<p class="told" role="status">
      ${t(stands ? "shell.stands" : "shell.fell", { when: moment(timeMs) })}
      <button class="quiet" @click=${() => (this.told = [])}>${t("shell.understood")}</button></p>`);
  }

  #content() {
    if (this.route.link !== null) return html`<cs-open token=${this.route.link}></cs-open>`;
    if (this.route.name === "join") return keyed(this.route.path[0], html`<cs-scanned code=${this.route.path[0] ?? ""} .enter=${(home) => this.#paired(home)}></cs-scanned>`);
    if (this.isComing) return html`<p class="busy" role="status">${t("shell.loading")}</p>`;
    const page = this.#page;
    if (page) {
      const isOpen = page === this.open?.page;
      return html`<cs-place .pages=${this.pages} .page=${page} .path=${this.route.path} .session=${isOpen ? this.open.session : this.session}
        .home=${isOpen ? null : this.home} .shift=${this.shift} .patient=${this.patient}></cs-place>`;
    }
    if (this.session) {
      return html`<cs-waiting .session=${this.session} .home=${this.home} @joined=${() => this.#joined()}></cs-waiting>`;
    }
    return html`<cs-welcome @home=${(event) => event.detail.waitUntil(this.enter(event.detail.home))}></cs-welcome>`;
  }

  /** @param {import("./home.js").Home} home */
  async #paired(home) {
    if (this.session) this.lock();
    await this.enter(home);
    location.replace("#/");
  }

  async #joined() {
    const { session, home } = this;
    try {
      const { start } = await import("./account/login.ts");
      const [pages, recoveries] = await Promise.all([pagesFor("patient", session), start(session, home)]);
      if (this.session !== session) return;
      [this.pages, this.recoveries, this.isPatient] = [pages, recoveries, true];
      this.#begin();
    } catch (error) {
      this.refusal = error;
    }
  }
}

/** A session without a wallet; none where the page goes without a node, and none answers. @param {import("./areas.js").Listed} page */
async function nobodys({ isOffline }) {
  if (!nodeAddress()) return null;
  try {
    return await Session.open({ nodes: nodeAddress(), genesis: await genesisText() });
  } catch (error) {
    if (isOffline) return null;
    throw error;
  }
}

// The address after # is the page's: the link must not change it.
function skip(event) {
  event.preventDefault();
  document.getElementById("main").focus();
}

customElements.define("cs-portal", Portal);
