// The page of `consilium demo` that lists its roles. The demo's own process serves it (cli/demo/roles/page.py).

import { html, nothing, type TemplateResult } from "lit";
import { errorCallout } from "../parts/callout.ts";
import { addTexts, language, LANGUAGES, setLanguage, t } from "../parts/language.js";
import { Part } from "../parts/part.js";
import { visibleCode } from "../parts/scanner-keys.ts";
import { tag } from "../parts/tag.ts";
import { guidedPath, type GuidedPath } from "./guided-path.ts";
import texts from "./texts.ts";

type ByLanguage = Record<string, string>;

interface Role {
  name: string;
  title: ByLanguage;
  description: ByLanguage;
  person: string;
  institution: string;
  application: string;
  /** The login link. It is empty while the role's data is loading. */
  link: string;
  codes: { label: ByLanguage; code: string }[];
  missing_extra: string;
}

interface Demo {
  roles: Role[];
  path: GuidedPath | null;
  steps: Record<string, { status: "loading" | "ready" | "failed"; error: string }>;
}

const POLL_INTERVAL_MS = 1000;
/** The applications whose roles form each group, in the page's order. The roles of any other application come last. */
const GROUPS: Record<string, string[]> = {
  patients: [],
  care: ["", "referrals", "messages", "devices", "vaccination", "recovery"],
  pharmacy: ["prescription", "supply"],
  billing: ["claims", "agreements"],
  research: ["trials", "datasets", "questions"],
  oversight: ["audit"],
  other: [],
};

addTexts(texts);
const translated = (text: ByLanguage): string => text[language()] ?? text.en;

function groupOf({ name, application }: Role): string {
  if (["patient", "parent"].includes(name)) return "patients";
  return Object.keys(GROUPS).find((group) => GROUPS[group].includes(application)) ?? "other";
}

class DemoRoles extends Part {
  static override properties = { demo: { state: true }, isOffline: { state: true }, copied: { state: true } };
  declare demo: Demo | undefined;
  declare isOffline: boolean | undefined;
  declare copied: string | undefined;

  override connectedCallback(): void {
    super.connectedCallback();
    void this.#poll();
  }

  async #poll(): Promise<void> {
    try {
      this.demo = (await (await fetch("/roles.json")).json()) as Demo;
      if (Object.values(this.demo.steps).some((step) => step.status === "loading")) setTimeout(() => this.#poll(), POLL_INTERVAL_MS);
    } catch {
      this.isOffline = true;
    }
  }

  override render(): TemplateResult {
    return html`<header class="top"><span class="mark"><img src="/icon.svg" alt="" width="28" height="28"> Consilium</span>${tag(t("demo.fictional"), "info")}</header>
      <div class="frame wide"><main>
        <header class="title"><h1>${t("demo.title")}</h1><p class="lead">${t("demo.lead")}</p></header>
        ${this.isOffline ? errorCallout(t("demo.offline")) : this.#progress()}
        ${this.demo?.path ? guidedPath(this.demo.path) : nothing}
        ${Object.keys(GROUPS).map((group) => this.#group(group))}
        <p class="soft">${t("demo.network")}</p>
      </main></div>
      <footer class="end"><p>${t("demo.stop")} <code>consilium demo --stop</code></p>
        <label>${t("shell.language")}<select @change=${(event: Event) => setLanguage((event.target as HTMLSelectElement).value)}>
          ${Object.entries(LANGUAGES).map(([code, name]) => html`<option value=${code} lang=${code} ?selected=${code === language()}>${name}</option>`)}
        </select></label></footer>`;
  }

  #progress(): TemplateResult {
    const steps = Object.entries(this.demo?.steps ?? {});
    const done = steps.filter(([, step]) => step.status !== "loading").length;
    const failures = steps.filter(([, step]) => step.status === "failed");
    return html`<div role="status">${steps.length && done === steps.length ? nothing : html`<div class="demo-progress">
        <p class="busy" id="progress-text">${done ? t("demo.loading", { done, total: steps.length }) : t("demo.starting")}</p>
        <progress aria-labelledby="progress-text" max=${steps.length || 1} value=${done || nothing}></progress></div>`}</div>
      ${failures.map(([name, { error }]) => errorCallout(html`<p>${t("demo.failed", { name })}</p><p class="code" lang="en">${error}</p>`))}`;
  }

  #group(group: string): TemplateResult | typeof nothing {
    const roles = this.demo?.roles.filter((role) => groupOf(role) === group) ?? [];
    roles.sort((first, second) => GROUPS[group].indexOf(first.application) - GROUPS[group].indexOf(second.application));
    return roles.length ? html`<section data-group=${group}><h2>${t(`demo.group.${group}`)}</h2>
      <ul class="role-cards">${roles.map((role) => this.#card(role))}</ul></section>` : nothing;
  }

  #card(role: Role): TemplateResult {
    return html`<li data-role=${role.name}>
      <h3>${translated(role.title)}</h3>
      <p class="soft">${role.person}, ${role.institution}</p>
      <p>${translated(role.description)}</p>
      ${role.missing_extra ? html`<p class="told">${t("demo.extra")} <code>pip install '.[${role.missing_extra}]'</code></p>` : nothing}
      ${role.link && role.codes.length ? html`<details><summary>${t("demo.codes")}</summary>${role.codes.map(({ label, code }) => this.#code(translated(label), visibleCode(code)))}</details>` : nothing}
      ${role.link ? html`<a class="button second" href=${role.link} target="_blank" rel="noopener">${t("demo.login", { name: role.person })}</a>`
        : html`<p class="role-waiting">${tag(t(this.#hasFailed ? "demo.unavailable" : "demo.waiting"))}</p>`}
    </li>`;
  }

  get #hasFailed(): boolean {
    return this.demo?.steps.people?.status === "failed";
  }

  #code(label: string, code: string): TemplateResult {
    const copy = (): Promise<unknown> => navigator.clipboard.writeText(code).then(() => (this.copied = code), () => undefined);
    return html`<div class="role-code"><p>${label}<code>${code}</code></p>
      <button class="quiet" @click=${copy}>${t(this.copied === code ? "demo.copied" : "demo.copy")}<span class="hidden">: ${label}</span></button></div>`;
  }
}
customElements.define("cs-demo-roles", DemoRoles);
