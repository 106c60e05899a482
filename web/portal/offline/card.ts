// Renders an emergency card. The portal and the offline page both use it.

import { html, type TemplateResult } from "lit";
import type { Summary } from "./storage.ts";

export const card = ({ language, name, notes, sections }: Summary): TemplateResult => html`<article class="card emergency-card" lang=${language}>
  <h2><bdi>${name}</bdi></h2>
  <p>${notes.join(" ")}</p>
  ${sections.map(({ heading, lines }) => html`<h3>${heading}</h3><ul>${lines.map((line) => html`<li dir="auto">${line}</li>`)}</ul>`)}
</article>`;
