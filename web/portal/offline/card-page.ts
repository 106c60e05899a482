// The script of emergency-card.html, which shows the saved cards without a login or a connection.

import { html, nothing, render } from "lit";
import { card } from "./card.ts";
import { forgetSummaries, storedSummaries } from "./storage.ts";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

function show(): void {
  const summaries = storedSummaries();
  const isGerman = (summaries[0]?.language ?? navigator.language).startsWith("de");
  const texts = isGerman ? de : en;
  const isFallback = !location.pathname.endsWith("/emergency-card.html");
  const removeAll = () => {
    if (!confirm(texts["offline.removeAll.sure"])) return;
    for (const { owner } of summaries) forgetSummaries(owner);
    show();
  };
  document.documentElement.lang = isGerman ? "de" : "en";
  document.title = texts["offline.card"];
  render(html`<h1>${texts["offline.card"]}</h1>
    ${isFallback ? html`<p class="told">${texts["offline.noConnection"]}</p>` : nothing}
    ${summaries.length ? summaries.map(card) : html`<p>${texts["offline.noCard"]}</p>`}
    <div class="buttons"><a class="button" href="./">${texts["offline.toPortal"]}</a>
      ${summaries.length ? html`<button class="second" @click=${removeAll}>${texts["offline.removeAll"]}</button>` : nothing}</div>`,
  document.querySelector("main")!);
}

addEventListener("storage", show);
show();
