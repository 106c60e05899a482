// A patient's shared cards and unbilled visits at each provider (workflows/calls.py).

import { PatientChannel } from "consilium-web/client/patient-calls.ts";
import { Refused } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import type { Card } from "./card.ts";

export type Payment = "insurer" | "self";

export interface UnbilledVisit {
  id: string;
  day: string;
  service: string;
  price: number | null;
  currency: string;
  payment: Payment;
  is_sensitive: boolean;
  is_agreed: boolean;
  version: number;
}

interface BillingStatus {
  is_registered: boolean;
  cards: { reference: string; is_shared: boolean; version: number }[];
  visits: UnbilledVisit[];
}

export interface Provider extends BillingStatus {
  name: string;
  channel: PatientChannel;
}

/** Asks every member, because the ledger does not say which of them has a card. `unreached` names those that did not answer. */
export async function loadProviders(session: Session, patient: string): Promise<{ providers: Provider[]; unreached: string[] }> {
  const { validators }: { validators: { institution: string }[] } = await session.rpc.call("node.status");
  const results = await Promise.all([...new Set(validators.map(({ institution }) => institution))].map(async (id) => {
    const [channel, name] = [new PatientChannel(session, "claims", id, patient), calledText(await nameOf(session, id))];
    try {
      return { name, provider: { ...(await channel.call<BillingStatus>("status")), name, channel } };
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      return { name, provider: undefined };
    }
  }));
  return { providers: results.flatMap(({ provider }) => provider ?? []), unreached: results.filter(({ provider }) => !provider).map(({ name }) => name) };
}

export const hasCard = ({ cards }: Provider, card: Card): boolean => cards.some((status) => status.reference === card.reference && status.is_shared);

/** Sends only the code for providers, which cannot read the patient's other bills. */
export async function shareCard({ channel, cards }: Provider, card: Card, isShared: boolean): Promise<void> {
  const version = cards.find(({ reference }) => reference === card.reference)?.version ?? 0;
  await channel.call("share_card", { code: card.providerCode, is_shared: isShared, version });
}

export async function choosePayment({ channel }: Provider, { id, version }: UnbilledVisit, payment: Payment): Promise<void> {
  await channel.call("choose_payment", { visit: id, payment, version });
}
