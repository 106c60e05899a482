// Renders the front of a member card, which the patient shows to providers.

import { html, nothing, type TemplateResult } from "lit";
import { formatDate } from "consilium-web/portal/parts/columns.ts";
import { t } from "consilium-web/portal/parts/language.js";
import { qr } from "consilium-web/portal/parts/qr.js";

export interface CardFront {
  payer: string;
  member: string;
  number: string;
  plan: string;
  firstDay: string | null;
  lastDay: string | null;
  /** The code for providers. A card that is no longer valid has none. */
  code: string;
}

export function validity(firstDay: string | null, lastDay: string | null): string {
  const dates = { first: formatDate(firstDay ?? ""), last: formatDate(lastDay ?? "") };
  return t(`claims.card.${firstDay && lastDay ? "between" : firstDay ? "from" : lastDay ? "until" : "unlimited"}`, dates);
}

export function memberCard({ payer, member, number, plan, firstDay, lastDay, code }: CardFront): TemplateResult {
  const facts = [["member", member], ["number", number], ["plan", plan], ["valid", code && validity(firstDay, lastDay)]].filter(([, value]) => value);
  return html`<div class="member-card">
    <div><h2>${payer}</h2><dl>${facts.map(([name, value]) => html`<dt>${t(`claims.card.${name}`)}</dt><dd>${value}</dd>`)}</dl></div>
    ${code ? html`${qr(`consilium:coverage/${code}`, t("claims.card.qr"))}<p class="card-code">${code}</p>` : nothing}</div>`;
}
