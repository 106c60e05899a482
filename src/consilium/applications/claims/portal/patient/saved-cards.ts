// The cards that a patient has saved in this browser. They are encrypted with the wallet.

import { Refused } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";
import type { PersonStorage } from "consilium-web/portal/home.js";
import { readCard } from "./card.ts";
import { findPayer, type Insurance, loadInsurance } from "./lookup.ts";

const APPLICATION = "claims";

interface SavedCard {
  code: string;
  payer: string;
}

const savedCards = (home: PersonStorage): SavedCard[] => home.things(APPLICATION) ?? [];

/** Loads each saved card's coverage. A lost card is omitted if its replacement is saved too. */
export async function loadSavedCards(session: Session, home: PersonStorage): Promise<Insurance[]> {
  const all = await Promise.all(savedCards(home).map(({ code, payer }) => loadInsurance(session, readCard(code), payer)));
  const replaced = new Set(all.flatMap(({ earlier }) => earlier.map((card) => card.privateCode)));
  return all.filter(({ card }) => !replaced.has(card.privateCode));
}

/** Saves a card, and removes the lost cards that it replaces. */
export async function saveCard(session: Session, home: PersonStorage, typed: string): Promise<void> {
  const card = readCard(typed);
  const { payer, coverage, earlier } = await loadInsurance(session, card, await findPayer(session, card));
  if (coverage.isReplaced) throw new Refused("claims.card_replaced");
  const codes = new Set([card, ...earlier].map(({ privateCode }) => privateCode));
  await home.keepThings(APPLICATION, (before: SavedCard[] | null) => [{ code: card.privateCode, payer }, ...(before ?? []).filter(({ code }) => !codes.has(code))]);
}

export async function removeCard(home: PersonStorage, privateCode: string): Promise<void> {
  await home.keepThings(APPLICATION, (before: SavedCard[] | null) => (before ?? []).filter(({ code }) => code !== privateCode));
}
