// The guided path on the roles page. Its links come from cli/demo/roles/guided_path.py.

import { html, nothing, type TemplateResult } from "lit";
import "./admission.ts";
import { t } from "../parts/language.js";

export interface GuidedPath {
  /** The given name of the patient. */
  patient: string;
  /** The login links. The list is empty while the sample data is loading. */
  actions: { step: string; person: string; link: string }[];
  /** The address of the portal's page that verifies receipts. */
  proofs: string;
}

/** The steps of each part of the path, by the key of its heading. */
const PARTS = {
  path: ["consent", "read", "prescribe", "dispense", "log", "receipt"],
  admission: ["admit", "acknowledge", "refer", "permit", "answer", "reply"],
};

const newTab = (link: string, text: string, step: string): TemplateResult =>
  html`<a class="button" href=${link} target="_blank" rel="noopener">${text}<span class="hidden">: ${t(`demo.step.${step}`)}</span></a>`;

function links({ actions, proofs }: GuidedPath, step: string): TemplateResult[] {
  if (step === "receipt") return [html`<a class="button" href="/decision.receipt" download>${t("demo.download")}</a>`, newTab(proofs, t("demo.verify"), step)];
  if (step === "admit") return [html`<cs-demo-admission></cs-demo-admission>`];
  return actions.filter((action) => action.step === step).map(({ person, link }) => newTab(link, t("demo.open", { name: person }), step));
}

export const guidedPath = (path: GuidedPath): TemplateResult[] => Object.entries(PARTS).map(([part, steps]) => html`<section aria-labelledby="demo-${part}">
  <h2 id="demo-${part}">${t(`demo.${part}`, { name: path.patient })}</h2>
  <ol class="role-cards demo-path">${steps.map((step) => html`<li data-step=${step}>
    <h3>${t(`demo.step.${step}`)}</h3>
    <p>${t(`demo.step.${step}.text`, { name: path.patient })}</p>
    ${path.actions.length ? html`<div class="demo-links">${links(path, step)}</div>` : nothing}
  </li>`)}</ol></section>`);
