// What the pages of research datasets share: the display of offers and orders.

import { html, nothing } from "lit";
import { bullets, type Column, formatDate, InputError, number, summaryList, t, tag, type Tone, WorkPage } from "consilium-web/portal/parts/kit.ts";
import type { Offer, Order, Use } from "./types.ts";

const TONES: Record<Order["state"], Tone> = {
  asked: "warning", denied: "neutral", open: "warning", delivered: "info", disputed: "bad", accepted: "good", earned: "good",
};

export abstract class DatasetsPage extends WorkPage {
  protected readonly application = "datasets";
  protected override refreshIntervalMs = 30_000;
}

export const offerTitle = (offer: Offer): string => offer.title || t("datasets.untitled");
export const priceText = (offer: Offer): string => (offer.price_units ? offer.price : t("datasets.free"));
export const topicText = (topic: string): string => t(`datasets.topic.${topic.replace(" ", "_")}`);
export const purposeText = (use: Use): string => [...use.aims.map((aim) => t(`datasets.aim.${aim}`)), ...use.diseases].join(", ");
const stateText = (order: Order): string => t(`datasets.state.${order.state}`);
const stateTag = (order: Order): unknown => tag(stateText(order), TONES[order.state]);
const yesOrNo = (value: boolean): string => t(value ? "datasets.yes" : "datasets.no");

export function termTexts({ terms }: Offer): string[] {
  const details: Record<string, unknown> = { DS: terms.diseases.join(", "), GS: terms.regions.join(", "), RS: terms.type, TS: terms.months };
  return terms.codes.map((code) => t(`datasets.term.${code}`) + (details[code] ? `: ${details[code]}` : ""));
}

/** Parses the JSON that a user entered in a field. */
export function parseJson(text: string, field: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw new InputError(t("datasets.notJson"), field);
  }
}

export const orderColumns = (party: Column<Order>): Column<Order>[] => [
  { label: t("datasets.dataset"), value: (row) => offerTitle(row.offer) },
  party,
  { label: t("datasets.purpose"), value: (row) => purposeText(row.use) },
  { label: t("datasets.fields"), value: (row) => row.offer.fields.join(", "), exportOnly: true },
  { label: t("datasets.price"), value: (row) => priceText(row.offer) },
  { label: t("datasets.due"), type: "date", value: (row) => row.until_ms },
  { label: t("datasets.status"), filter: true, value: stateText, render: stateTag },
];

export const offerColumns = (...others: Column<Offer>[]): Column<Offer>[] => [
  { label: t("datasets.dataset"), value: offerTitle },
  ...others,
  { label: t("datasets.fields"), value: (row) => row.fields.join(", ") },
  { label: t("datasets.terms"), value: (row) => termTexts(row).join("; ") },
  { label: t("datasets.price"), value: priceText },
  { label: t("datasets.until"), type: "date", value: (row) => row.until_ms },
];

export function offerDetails(offer: Offer, others: [string, unknown][] = []): unknown {
  return html`<h2>${offerTitle(offer)}</h2>${offer.about ? html`<p>${offer.about}</p>` : nothing}
    ${summaryList([
      ...others,
      [t("datasets.fields"), offer.fields.join(", ")],
      [t("datasets.protection"), t(offer.view ? "datasets.deidentified" : "datasets.pseudonymised", { minimum: number(offer.patients_min) })],
      [t("datasets.terms"), bullets(termTexts(offer))],
      [t("datasets.visas"), offer.visas.join(", ")],
      [t("datasets.price"), priceText(offer)],
    ])}
    ${offer.view ? html`<details><summary>ViewDefinition</summary><pre class="offer-definition">${JSON.stringify(JSON.parse(offer.view), null, 2)}</pre></details>` : nothing}`;
}

export function orderDetails(order: Order, party: [string, string]): unknown {
  const { use } = order;
  return offerDetails(order.offer, [
    party,
    [t("datasets.status"), stateTag(order)],
    [t("datasets.purpose"), purposeText(use)],
    [t("datasets.topics"), use.topics.map(topicText).join(", ")],
    [t("datasets.type"), use.type],
    [t("datasets.commercial"), yesOrNo(use.commercial)],
    [t("datasets.forProfit"), yesOrNo(use.for_profit)],
    [t("datasets.genetic"), use.genetic ? yesOrNo(true) : ""],
    [t("datasets.country"), use.region],
    [t("datasets.months"), use.months],
    [t("datasets.duties"), bullets(use.agrees.map((code) => t(`datasets.term.${code}`)))],
    [t("datasets.patients"), order.patients ? number(order.patients) : ""],
    [t("datasets.due"), formatDate(order.until_ms)],
  ]);
}
