// The shell. It knows who is logged in and which page is open. A patient logs in with a wallet, a staff member logs in at
// their institution, and the public pages need no login (areas.js).

import { html, nothing, type TemplateResult } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { Session } from "../client/session.js";
import { shareSockets } from "../client/shared-socket.ts";
import type { Recovery } from "./account/recoveries.ts";
import { pagesFor } from "./area-pages.ts";
import type { Listed } from "./areas.js";
import { keepDecisions, leftOpen } from "./decisions.js";
import type { Home } from "./home.js";
import type { Counts } from "./menu.ts";
import { icon } from "./parts/icons.ts";
import { LANGUAGES, language, moment, setLanguage, t } from "./parts/language.js";
import { genesisText, nodeAddress } from "./parts/node.js";
import { Part } from "./parts/part.js";
import "./parts/refusal.js";
import { routeOf } from "./route.js";
import type { Tokens } from "./shift/login.js";
import type { Shift } from "./shift/shift.js";
import "./welcome.js";

/** The portal locks after this time without input. Staff get less, because they share their screens. */
const IDLE_MS = { patient: 15 * 60_000, staff: 5 * 60_000 };
const LOGO = html`<svg viewBox="4 4 24 24" width="26" height="26" aria-hidden="true" fill="currentColor">
  <path d="M21.5 11.2a7.5 7.5 0 1 0 0 9.6" fill="none" stroke="currentColor" stroke-width="3.2" stroke-linecap="round"/><circle cx="16" cy="16" r="2.2"/></svg>`;

class Portal extends Part {
  static override properties = Object.fromEntries(
    ["session", "isPatient", "patient", "pages", "publicPage", "route", "counts", "interruptedChanges", "isLoggingIn", "refusal"].map((name) => [name, { state: true }]),
  );

  declare session: Session | null;
  /** Whether the wallet belongs to a patient who can open their records. */
  declare isPatient: boolean;
  /** The account that the pages are about. A representative can select another one than their own. */
  declare patient: string;
  declare pages: Listed[];
  /** A public page that is not among `pages`. Without a login, its session has no wallet. */
  declare publicPage: { page: Listed; session: Session | null } | null;
  declare route: ReturnType<typeof routeOf>;
  declare counts: Counts;
  /** The outcomes of changes that were in progress when the user last closed the portal. */
  declare interruptedChanges: { timeMs: number; stands: boolean }[];
  /** Whether a staff member is returning from their institution's login page. */
  declare isLoggingIn: boolean;
  declare refusal: unknown;
  home: Home | null = null;
  shift: Shift | null = null;
  #recoveries: Recovery[] = [];
  #idleTimer = 0;
  /** The address and the title for which the shell last set the document's title. */
  #titleKey = "";

  constructor() {
    super();
    this.#clearLogin();
    this.route = routeOf(location.hash);
    this.isLoggingIn = new URLSearchParams(location.search).has("state");
  }

  get #page(): Listed | null {
    if (this.route.link !== null || this.route.name === "join") return null;
    return this.pages.find((page) => [page.name, page.formerName].includes(this.route.name)) ?? this.publicPage?.page ?? this.pages[0] ?? null;
  }

  override connectedCallback(): void {
    super.connectedCallback();
    addEventListener("hashchange", () => this.#navigate());
    for (const type of ["pointerdown", "keydown", "wheel"]) addEventListener(type, () => this.#restartIdleTimer(), { passive: true });
    this.addEventListener("stir", () => this.#restartIdleTimer()); // A video call sends this event, because its user touches nothing.
    this.addEventListener("patient", (event) => ([this.patient, this.counts] = [(event as CustomEvent<string>).detail, {}]));
    this.addEventListener("counts", (event) => (this.counts = (event as CustomEvent<Counts>).detail));
    this.addEventListener("account", (event) => this.#switchLogin((event as CustomEvent<Home>).detail).catch((error) => (this.refusal = error)));
    this.addEventListener("lock", () => this.lock());
    addEventListener("pagehide", () => {
      this.shift?.endNow();
      if (this.shift) this.lock();
    });
    void (this.isLoggingIn ? this.#finishStaffLogin() : this.#findPublicPage());
  }

  async #finishStaffLogin(): Promise<void> {
    let tokens: Tokens | undefined;
    let startedShift: Shift | undefined;
    try {
      const [{ comeBack }, { Shift: StaffLogin }, { staffPages }, { countWatcherOf }] = await Promise.all([
        import("./shift/login.js"), import("./shift/shift.js"), import("./shift/staff-pages.ts"), import("./inbox/counts.ts"), import("./place.ts"),
        import("./shift/outage-banner.ts"), import("./shift/top-bar.ts"),
      ]);
      tokens = (await comeBack()) as Tokens;
      const shift = await StaffLogin.begin(tokens);
      startedShift = shift;
      this.pages = await staffPages(shift);
      [this.shift, this.session] = [shift, shift.session];
      const watcher = countWatcherOf(shift);
      watcher.addEventListener("change", () => this.shift === shift && (this.counts = watcher.byPage));
      void watcher.watch(() => this.shift === shift);
      this.#restartIdleTimer();
      void this.#focusHeading();
    } catch (error) {
      tokens?.end();
      startedShift?.endNow();
      this.refusal = error;
    }
    this.isLoggingIn = false;
    this.route = routeOf(location.hash);
  }

  /** Logs a patient in. */
  async enter(home: Home): Promise<void> {
    shareSockets();
    const opening = Session.open({ nodes: nodeAddress(), genesis: home.kept.genesis, wallet: home.wallet, inOutage: "refuse" });
    const [session, { admit }] = await Promise.all([opening, import("./account/login.ts"), import("./place.ts")]);
    keepDecisions(session, home);
    const recoveries = await admit(session, home);
    [this.isPatient, this.#recoveries] = [recoveries !== null, recoveries ?? []];
    // If this fails, the next login tries again.
    leftOpen(session, home).then((outcomes) => (this.interruptedChanges = outcomes), () => {});
    this.pages = this.isPatient ? await pagesFor("patient", session) : [];
    [this.home, this.session, this.patient, this.refusal] = [home, session, session.identity, null];
    this.#restartIdleTimer();
    void this.#focusHeading();
  }

  async #switchLogin(home: Home): Promise<void> {
    if (this.session) this.lock();
    await this.enter(home);
    location.replace("#/");
  }

  async #enterAfterApproval(session: Session, home: Home): Promise<void> {
    try {
      const { start } = await import("./account/login.ts");
      const [pages, recoveries] = await Promise.all([pagesFor("patient", session), start(session, home)]);
      if (this.session !== session) return;
      [this.pages, this.#recoveries, this.isPatient] = [pages, recoveries, true];
      void this.#focusHeading();
    } catch (error) {
      this.refusal = error;
    }
  }

  /** Discards the keys and everything that was read with them. They exist only in memory. */
  lock(): void {
    clearTimeout(this.#idleTimer);
    const { shift } = this;
    if (shift) {
      void this.updateComplete.then(() => shift.end()); // The pages save their drafts when they are removed.
      // The next user may be another person, and must not request this chart in their own name.
      history.replaceState(null, "", location.pathname);
      this.route = routeOf("");
    }
    this.#clearLogin();
    void this.#findPublicPage();
    this.querySelector<HTMLElement & { close(): void }>("cs-open")?.close();
  }

  #clearLogin(): void {
    [this.home, this.shift, this.session, this.publicPage] = [null, null, null, null];
    [this.isPatient, this.patient, this.pages, this.counts, this.interruptedChanges] = [false, "", [], {}, []];
  }

  #restartIdleTimer(): void {
    clearTimeout(this.#idleTimer);
    if (this.session || this.route.link !== null) this.#idleTimer = window.setTimeout(() => this.lock(), IDLE_MS[this.shift ? "staff" : "patient"]);
  }

  async #navigate(): Promise<void> {
    this.route = routeOf(location.hash);
    await this.#findPublicPage();
    await this.#focusHeading();
  }

  /** If the address names none of the user's pages, it may name a public one. */
  async #findPublicPage(): Promise<void> {
    const { name, link } = this.route;
    this.refusal = null;
    if (this.publicPage?.page.name === name) return;
    this.publicPage = null;
    if (!name || link !== null || name === "join" || this.pages.some((page) => page.name === name)) return;
    try {
      const page = (await pagesFor("everybody", this.session)).find((candidate) => candidate.name === name);
      if (!page || !(nodeAddress() || page.isOffline)) return;
      const [session] = await Promise.all([this.session ?? anonymousSession(page), import("./place.ts")]);
      if (this.route.name === name) this.publicPage = { page, session };
    } catch (error) {
      this.refusal = error;
    }
  }

  /** A screen reader continues where the focus is. */
  async #focusHeading(): Promise<void> {
    await this.updateComplete;
    this.querySelector("h1")?.focus();
    scrollTo(0, 0);
  }

  override updated(): void {
    const page = this.#page;
    document.documentElement.classList.toggle("staff", Boolean(page && this.shift));
    document.documentElement.classList.toggle("patient", Boolean(page && this.isPatient));
    if (this.route.link !== null) void import("./open.js");
    if (this.route.name === "join") void import("./account/scanned.ts");
    const title = t(this.route.link !== null ? "open.title" : `${page?.name ?? "shell"}.title`);
    const titleKey = `${location.hash} ${title}`;
    if (titleKey === this.#titleKey) return; // The page may have set a title of its own.
    [this.#titleKey, document.title] = [titleKey, `${title} · Consilium`];
  }

  override render(): TemplateResult {
    const page = this.#page;
    const hasMenu = page && this.pages.length > 0;
    return html`
      <a class="skip" href="#main" @click=${skipToContent}>${t("shell.skip")}</a>
      <header class="top">
        <a class="mark" href="#/">${LOGO} Consilium</a>
        ${this.shift && this.route.link === null ? html`<cs-top-bar .shift=${this.shift} .pages=${this.pages} .isInChart=${page?.name === "chart"}></cs-top-bar>` : nothing}
        ${this.session && this.route.link === null ? html`<div class="who">${this.shift ? nothing : html`<span>${this.session.wallet?.label}</span>`}
          <button @click=${() => this.lock()}>${icon("lock")}${t("shell.lock")}</button></div>` : nothing}
      </header>
      <div class="frame ${hasMenu ? "" : page ? "wide" : "alone"} ${page?.name === "chart" ? "has-chart" : ""}">
        ${hasMenu ? html`<cs-navigation .pages=${this.pages} .current=${page} .counts=${this.counts} .isStaff=${Boolean(this.shift)}></cs-navigation>` : nothing}
        <main id="main" tabindex="-1">${this.#notices()}<cs-refusal .error=${this.refusal}></cs-refusal>${this.#content()}</main>
      </div>
      ${this.#footer()}`;
  }

  #notices(): TemplateResult {
    return html`${this.shift ? html`<cs-outage-banner></cs-outage-banner>` : nothing}
      ${this.isPatient && this.home ? keyed(this.session, html`<cs-recovery-alert .session=${this.session} .initial=${this.#recoveries}></cs-recovery-alert>`) : nothing}
      ${this.interruptedChanges.map(({ timeMs, stands }) => html`<p class="told" role="status">${t(stands ? "shell.stands" : "shell.fell", { when: moment(timeMs) })}
        <button class="quiet" @click=${() => (this.interruptedChanges = [])}>${t("shell.understood")}</button></p>`)}`;
  }

  #content(): unknown {
    const { route: { link, name, path }, session, home } = this;
    if (link !== null) return html`<cs-open token=${link}></cs-open>`;
    if (name === "join") return keyed(path[0], html`<cs-scanned code=${path[0] ?? ""} .enter=${(paired: Home) => this.#switchLogin(paired)}></cs-scanned>`);
    if (this.isLoggingIn) return html`<p class="busy" role="status">${t("shell.loading")}</p>`;
    const page = this.#page;
    if (page) {
      const publicPage = page === this.publicPage?.page ? this.publicPage : null;
      return html`<cs-place .pages=${this.pages} .page=${page} .path=${path} .session=${publicPage ? publicPage.session : session}
        .home=${publicPage ? null : home} .shift=${this.shift} .patient=${this.patient}></cs-place>`;
    }
    if (session && home) return html`<cs-waiting .session=${session} .home=${home} @joined=${() => this.#enterAfterApproval(session, home)}></cs-waiting>`;
    return html`<cs-welcome @home=${({ detail }: CustomEvent) => detail.waitUntil(this.enter(detail.home))}></cs-welcome>`;
  }

  #footer(): TemplateResult {
    const publicLinks = this.pages.filter((page) => page.section === "public" && !page.isHidden).map(({ name }) => html`<a href="#/${name}">${t(`${name}.nav`)}</a>`);
    return html`<footer class="end">
      <p>${publicLinks.length || this.shift ? publicLinks : t(this.route.link === null ? "shell.promise" : "open.promise")}</p>
      <label>${t("shell.language")}
        <select @change=${(event: Event) => setLanguage((event.target as HTMLSelectElement).value)}>
          ${Object.entries(LANGUAGES).map(([code, name]) => html`<option value=${code} lang=${code} ?selected=${code === language()}>${name}</option>`)}
        </select>
      </label>
    </footer>`;
  }
}

/** Opens a session without a wallet. It returns null if no node answers and the page works without one. */
async function anonymousSession({ isOffline }: Listed): Promise<Session | null> {
  if (!nodeAddress()) return null;
  try {
    return await Session.open({ nodes: nodeAddress(), genesis: await genesisText(), inOutage: "refuse" });
  } catch (error) {
    if (isOffline) return null;
    throw error;
  }
}

/** The fragment names the page, so the link must not change it. */
function skipToContent(event: Event): void {
  event.preventDefault();
  document.getElementById("main")?.focus();
}

customElements.define("cs-portal", Portal);
