// Renders the gateway's decision support cards (formats/decision_support/cards.py).

import { html, nothing } from "lit";
import { bullets, formatDate, t, tag, type Tone } from "./kit.ts";

const TONES: Record<Card["indicator"], Tone> = { critical: "bad", warning: "warning", info: "info" };

export interface Reason { system: string; code: string; display: string }

export interface Card {
  uuid?: string;
  summary: string;
  indicator: "critical" | "warning" | "info";
  overrideReasons?: Reason[];
  extension: { "consilium.card": {
    coverage?: "standing-limit" | "unchecked-drug" | "checked";
    paragraphs?: string[];
    limits?: string[];
    records?: { reference: string; institution?: string; recorded?: string; date?: string; confirmed: boolean }[];
    rule: { name: string; digest?: string; row?: string };
  } };
}

const contentOf = (card: Card) => card.extension["consilium.card"];
const isStandingLimit = (card: Card): boolean => contentOf(card).coverage === "standing-limit";

/** Renders the alerts, and below them the limits of the check. A limit that applies to every order is small print, and not an alert. */
export function cardsView(cards: Card[]): unknown {
  const alerts = cards.filter((card) => !isStandingLimit(card));
  const standingLimits = cards.filter(isStandingLimit).flatMap((card) => contentOf(card).paragraphs ?? [card.summary]);
  const limits = new Set(cards.flatMap((card) => contentOf(card).limits ?? []));
  return html`<div role=${alerts.some(({ indicator }) => indicator !== "info") ? "alert" : "status"}>${alerts.map(cardView)}</div>
    ${standingLimits.length ? html`<p class="standing-limit soft" lang="en">${standingLimits.join(" ")}</p>` : nothing}
    ${limits.size ? html`<details class="limits soft"><summary>${t("cds.limits")}</summary><div lang="en">${bullets([...limits])}</div></details>` : nothing}`;
}

/** Formats a full date. A year or a month stays as it is, because formatting would invent a day. */
const sourceDate = (date: string): string => (date.length === "YYYY-MM-DD".length ? formatDate(date) : date);

function cardView({ summary, indicator, extension }: Card): unknown {
  const { paragraphs = [], records = [], rule, coverage } = extension["consilium.card"];
  if (coverage === "checked") {
    return html`<div class="cds-checked"><b lang="en">${summary}</b>
      <details class="soft"><summary>${t("cds.checkedScope")}</summary><p lang="en">${paragraphs.join(" ")}</p></details></div>`;
  }
  const sources = records.map(({ reference, institution = "", recorded = "", date = recorded, confirmed }) =>
    t(confirmed ? "cds.source" : "cds.unconfirmedSource", { type: reference.split("/")[0], institution, date: sourceDate(date) }));
  const version = [rule.name, rule.row && t("cds.row", { row: rule.row }), rule.digest && t("cds.version", { version: rule.digest.slice(0, 12) })];
  return html`<div class="cds-card tone-${TONES[indicator]} ${coverage ?? ""}">
    <h4>${tag(t(`cds.${indicator}`), TONES[indicator])} <span lang="en">${summary}</span></h4>
    ${paragraphs.map((text) => html`<p lang="en">${text}</p>`)}
    <p class="soft">${sources.map((text) => html`${text}<br>`)}${t("cds.rule", { rule: version.filter(Boolean).join(", ") })}</p>
  </div>`;
}
