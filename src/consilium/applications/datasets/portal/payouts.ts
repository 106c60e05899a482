// Loads a patient's vouchers (workflows/calls.py), and the offers that could include their data.

import { keyOf } from "consilium-web/client/carrying.js";
import { readCode } from "consilium-web/client/codes.js";
import { consents, generalOf } from "consilium-web/client/consents.js";
import { fetchDocument, publishers } from "consilium-web/client/documents.ts";
import { tagged } from "consilium-web/client/hash.js";
import { PatientChannel } from "consilium-web/client/patient-calls.ts";
import { Refused } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";
import { fromHex, toHex } from "consilium-web/msgpack.js";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { nodeAddress } from "consilium-web/portal/parts/node.js";

export interface Money {
  units: number;
  digits: number;
  code: string;
}

export interface Voucher {
  code: string;
  amount: Money;
  /** The unspent part. It is 0 after the voucher expires. */
  left: Money;
  paidMs: number;
  untilMs: number;
}

export interface PatientOffer {
  title: string;
  about: string;
  fields: string[];
  /** The patients' share of each sale. */
  share: Money | null;
  peopleMin: number;
  isOptOut: boolean;
}

export interface Provider {
  name: string;
  hasConsent: boolean;
  isUnreached: boolean;
  pending: number;
  vouchers: Voucher[];
  offers: PatientOffer[];
}

interface Earnings {
  is_registered: boolean;
  pending: number;
  payments: { code: string; currency: string; units: number; paid_ms: number; until_ms: number }[];
}

async function moneyOf(session: Session, currency: string, units: number): Promise<Money> {
  const { code, digits } = await session.state("accounts.issued", currency);
  return { units: Number(units), digits, code };
}

async function voucherOf(session: Session, { code, currency, units, paid_ms: paidMs, until_ms: untilMs }: Earnings["payments"][number]): Promise<Voucher> {
  const key = keyOf(tagged("consilium/accounts/voucher/1", readCode(code, "accounts.bad_code").secret));
  const hold = toHex(tagged("consilium/accounts/voucher-hold/1", fromHex(key.signingKey)).subarray(0, 16));
  const [amount, { value, timeMs }] = await Promise.all([moneyOf(session, currency, units), session.stateAt("accounts.held", hold)]);
  return { code, amount, left: { ...amount, units: value && timeMs < untilMs ? Number(value.amount) : 0 }, paidMs, untilMs };
}

function descriptionOf(bytes: Uint8Array): Pick<PatientOffer, "title" | "about" | "fields"> {
  try {
    const { title, about, fields } = JSON.parse(new TextDecoder().decode(bytes));
    return { title: String(title ?? ""), about: String(about ?? ""), fields: Array.isArray(fields) ? fields.map(String) : [] };
  } catch {
    return { title: "", about: "", fields: [] };
  }
}

async function offersOf(session: Session, institution: string): Promise<PatientOffer[]> {
  const { value, timeMs } = await session.stateAt("datasets.expiringids", institution);
  const entries: { id: string; not_after: number }[] = value?.entries ?? [];
  return Promise.all(entries.filter((one) => timeMs < one.not_after).map(async ({ id }) => {
    const { offer } = await session.state("datasets.offered", id);
    const { bytes } = await fetchDocument(session, nodeAddress(), offer.document);
    const share = offer.share ? await moneyOf(session, offer.currency, offer.share) : null;
    return { ...descriptionOf(bytes), share, peopleMin: Math.max(1, Number(offer.people_min)), isOptOut: offer.by_objection };
  }));
}

/** Returns whether the patient permits an institution's research. A denial counts if it covers the compartment `general`. */
export function permitsResearch(decisions: Awaited<ReturnType<typeof consents>>, institution: string, general: string): boolean {
  const applicable = decisions.filter(({ standing, grantee, purposes, effect, compartments }) =>
    standing === "active" && (grantee === institution || grantee === null) && (purposes?.includes("HRESCH") ?? true) &&
    (effect === "permit" || (compartments?.includes(general) ?? true)));
  return applicable.length > 0 && applicable.every(({ effect }) => effect === "permit");
}

/** Returns the institutions that hold the patient's data or have paid them. Every offer's provider has published a document. */
export async function loadProviders(session: Session): Promise<Provider[]> {
  const [institutions, decisions, { validators }] = await Promise.all([publishers(session), consents(session), session.rpc.call("node.status")]);
  const general = decisions.some(({ compartments }) => compartments) ? await generalOf(session, session.identity) : "";
  const providers = await Promise.all(institutions.map(async (id): Promise<Provider[]> => {
    const hasConsent = permitsResearch(decisions, id, general);
    let earnings: Earnings = { is_registered: false, pending: 0, payments: [] };
    let isUnreached = false;
    try {
      const hasNode = validators.some((one: { institution: string }) => one.institution === id);
      if (hasNode) earnings = await new PatientChannel(session, "datasets", id, session.identity).call<Earnings>("earnings");
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      isUnreached = true;
    }
    const [offers, vouchers] = await Promise.all([
      hasConsent || earnings.is_registered ? offersOf(session, id) : [], Promise.all(earnings.payments.map((one) => voucherOf(session, one))),
    ]);
    if (!offers.length && !vouchers.length && !earnings.pending && !isUnreached) return [];
    return [{ name: calledText(await nameOf(session, id)), hasConsent, isUnreached, pending: earnings.pending, vouchers, offers }];
  }));
  return providers.flat();
}
