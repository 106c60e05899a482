// An app's authorisation request at the institution's gateway (gateway/protocols/patient_apps/), and the patient's decision on it.

import { dismiss, invite } from "../../client/guests.js";
import { tagged } from "../../client/hash.js";
import { Refused } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { fromHex, packed, toHex } from "../../msgpack.js";
import { APP_PASSCODE } from "../parts/guests.js";
import { endpoint } from "../shift/login.js";

const TIMEOUT_MS = 60_000;
const LABEL_CHARS_MAX = 100;

/** A scope that the patient can grant, with the narrower scopes that they can grant instead. */
export interface Choice {
  scope: string;
  type: string;
  restriction: string;
  narrower: Choice[];
}

export interface AppRequest {
  id: string;
  fhir: string;
  name: string;
  host: string;
  institution: string;
  /** Whether the app asks to keep its access after this visit. */
  offline: boolean;
  choices: Choice[];
}

export interface Approval {
  scopes: string[];
  compartments: string[];
  until: number;
}

interface Outcome {
  issue?: { details?: { coding?: { code: string }[] }; diagnostics?: string }[];
}

async function call<T = { next: string }>(fhir: string, id: string, method: string, body?: object): Promise<T> {
  const url = `${fhir.replace(/\/fhir$/, "")}/smart/apps/requests/${encodeURIComponent(id)}`;
  let response: Response, found: T & Outcome;
  try {
    response = await fetch(url, { method, ...(body && { body: JSON.stringify(body) }), signal: AbortSignal.timeout(TIMEOUT_MS) });
    found = await response.json();
  } catch {
    throw new Refused("portal.no_endpoint", fhir);
  }
  if (response.ok) return found;
  const issue = found.issue?.[0];
  throw new Refused(issue?.details?.coding?.[0]?.code ?? "portal.no_endpoint", issue?.diagnostics ?? "");
}

function nullIfExpired(error: unknown): null {
  if (error instanceof Refused && error.code === "gateway.not_found") return null;
  throw error;
}

/** Returns a pending request, or null if it is unknown, decided or expired. */
export async function findRequest(id: string): Promise<AppRequest | null> {
  const fhir = await endpoint();
  if (!fhir) return null;
  return call<AppRequest>(fhir, id, "GET").then((found) => ({ ...found, id, fhir }), nullIfExpired);
}

/** Declines a request. Returns the URL that leads back to the app, or null if the request has expired. */
export const decline = ({ fhir, id }: AppRequest): Promise<string | null> => call(fhir, id, "DELETE").then(({ next }) => next, nullIfExpired);

/**
 * Invites a guest for the app and hands its link to the gateway.
 * Returns the URL that leads back to the app, or null if the request has expired.
 */
export async function approve(session: Session, { fhir, id, name }: AppRequest, { scopes, compartments, until }: Approval): Promise<string | null> {
  if (!(await findRequest(id))) return null; // A guest stays on the ledger, so do not invite one in vain.
  const label = [...name].slice(0, LABEL_CHARS_MAX).join("");
  const { guest, token: link } = await invite(session, { label, name: "", until, compartments, passcode: APP_PASSCODE });
  const scope = scopes.join(" ");
  const digest = tagged("consilium/app-approval/1", packed([fromHex(session.chainId), fhir, id, link, scope]));
  const signed = { endpoint: fhir, link, scope, key: session.wallet.signingKey, signature: toHex(session.wallet.sign(digest)) };
  try {
    return (await call(fhir, id, "POST", signed)).next;
  } catch (error) {
    await dismiss(session, guest); // The gateway may have received the link, although the app never gets a token.
    return nullIfExpired(error);
  }
}
