// Finds a card's coverage and claims on the ledger, as workflows/patient_claims.py does. Receipts prove each state, and
// the state's digests authenticate the documents.

import { stateKey } from "consilium-web/client/codec.js";
import { foundersOf } from "consilium-web/client/enrolment.js";
import { pastEvents } from "consilium-web/client/events.js";
import { fetchLetter } from "consilium-web/client/letters.js";
import { Refused } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";
import { Card, type Locator, type ProviderView } from "./card.ts";
import { type Claim, type Coverage, type Decision, openClaim, openCoverage, openDecision, openEarlierCards } from "./documents.ts";

/** How many consecutive claim ids must be unused before the search of a provider's claims ends. */
const PROBE_IDS = 4;
const CONCURRENT_LOOKUPS_MAX = 4;
const UNAVAILABLE = new Set(["letters.not_here", "letters.not_named", "claims.unreadable"]);

export interface ClaimState {
  provider: string;
  payer: string;
  use: "claim" | "standard" | "urgent";
  state: "denied" | "failed" | "granted" | "open" | "paid" | "pended" | "replaced" | "resent" | "voided";
  text: string;
  reply: string | null;
  submitted_ms: number;
  answer_by: number;
  appealed: number | null;
}

/** `claim` and `decision` are null if no node can supply a readable document. */
export interface PatientClaim {
  id: string;
  state: ClaimState;
  claim: Claim | null;
  decision: Decision | null;
}

export interface Insurance {
  card: Card;
  payer: string;
  coverage: Coverage;
  /** The lost cards that this card replaces. */
  earlier: Card[];
}

async function inBatches<Item, Result>(items: Item[], load: (item: Item) => Promise<Result>): Promise<Result[]> {
  const results: Result[] = [];
  for (let start = 0; start < items.length; start += CONCURRENT_LOOKUPS_MAX) {
    results.push(...(await Promise.all(items.slice(start, start + CONCURRENT_LOOKUPS_MAX).map(load))));
  }
  return results;
}

export async function listInstitutions(session: Session): Promise<string[]> {
  const found = new Set<string>(foundersOf(session.founding));
  for await (const { data } of pastEvents(session.rpc, { kinds: ["identity.enrolled"] })) {
    if (data.kind === "institution") found.add(data.identity);
  }
  return [...found];
}

/** Returns the institution that issued a card. A provider could copy the coverage's name, so the earliest issuer counts. */
export async function findPayer(session: Session, card: Card): Promise<string> {
  const candidates = await inBatches(await listInstitutions(session), async (payer) =>
    ({ payer, state: await session.state("claims.coverage", payer, card.coverage.place(0)) }));
  const [first] = candidates.filter(({ state }) => state).toSorted((a, b) => a.state.since_ms - b.state.since_ms);
  if (!first) throw new Refused("claims.unknown_card");
  return first.payer;
}

/** Fetches and decrypts the latest version of a payer's document, or returns null if there is none. */
async function latest<Result>(session: Session, payer: string, locator: Locator, open: (key: Uint8Array, sealed: Uint8Array) => Promise<Result>): Promise<Result | null> {
  const digests: string[] = [];
  for (let state; (state = await session.state("claims.coverage", payer, locator.place(digests.length))); ) digests.push(state.text);
  const version = digests.length - 1;
  if (version < 0) return null;
  const { reader, textKey } = locator.keys(version);
  return open(textKey, await fetchLetter(session, reader, stateKey("claims.coverage", payer, locator.place(version)), digests[version]));
}

export async function loadInsurance(session: Session, card: Card, payer: string): Promise<Insurance> {
  const [coverage, earlier] = await Promise.all([latest(session, payer, card.coverage, openCoverage), latest(session, payer, card.history, openEarlierCards)]);
  if (!coverage) throw new Refused("claims.unknown_card");
  return { card, payer, coverage, earlier: (earlier ?? []).map((secret) => new Card(secret)) };
}

/** Returns a provider's current public point and its former ones. */
async function pointsOf(session: Session, provider: string): Promise<string[]> {
  const [identity, history] = await Promise.all([session.state("identity", provider), session.state("key_history", provider)]);
  const keys: ({ author_point: string | null } | null)[] = [...(history?.former ?? []), identity];
  return keys.flatMap((entry) => entry?.author_point ?? []);
}

async function readClaim(session: Session, view: ProviderView, id: string, state: ClaimState): Promise<PatientClaim> {
  const { reader, textKey } = view.keys(id);
  async function read<Result>(digest: string | null, open: (key: Uint8Array, sealed: Uint8Array) => Promise<Result>): Promise<Result | null> {
    try {
      return digest ? await open(textKey, await fetchLetter(session, reader, stateKey("claims.claim", id), digest)) : null;
    } catch (error) {
      if (error instanceof Refused && UNAVAILABLE.has(error.code)) return null;
      throw error;
    }
  }
  const [claim, decision] = await Promise.all([read(state.text, openClaim), read(state.reply, openDecision)]);
  return { id, state, claim, decision };
}

/** A provider's claim numbers continue across a replacement of its keys, so all of its views are searched together. */
async function claimsAt(session: Session, views: ProviderView[]): Promise<PatientClaim[]> {
  const found: PatientClaim[] = [];
  for (let start = 0; ; start += PROBE_IDS) {
    const probes = views.flatMap((view) => Array.from({ length: PROBE_IDS }, (_, offset) => ({ view, id: view.claimId(start + offset) })));
    const claims = (await Promise.all(probes.map(async ({ view, id }) => {
      const state: ClaimState | null = await session.state("claims.claim", id);
      return state ? [await readClaim(session, view, id, state)] : [];
    }))).flat();
    found.push(...claims);
    // Old claims that were cleared from the ledger must not hide the newer ones.
    const isUsed = claims.length || (await Promise.all(views.map((view) => session.state("claims.settled", view.claimId(start))))).some(Boolean);
    if (!isUsed) return found;
  }
}

/** Returns the claims on these cards from every provider, newest first. */
export async function loadClaims(session: Session, cards: Card[]): Promise<PatientClaim[]> {
  if (!cards.length) return [];
  const providers = await inBatches(await listInstitutions(session), (provider) => pointsOf(session, provider));
  const searches = providers.flatMap((points) => cards.map((card) => points.map((point) => card.at(point))));
  const claims = await inBatches(searches, (views) => claimsAt(session, views));
  return claims.flat().toSorted((a, b) => b.state.submitted_ms - a.state.submitted_ms);
}
