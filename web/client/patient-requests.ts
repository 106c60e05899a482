// Signed requests to an institution's node: uploads, correction requests and notifications (client/rpc/patient_requests.py).

import { fromHex, packed, toHex } from "../msgpack.js";
import { toBase64 } from "./base64.js";
import { tagged } from "./hash.js";
import { nodesOf } from "./institutions.js";
import type { Session } from "./session.js";

export interface PatientRequest {
  institution: string;
  method: string;
  patient: string;
  body: Uint8Array;
}

/** Returns the signed parameters of a request. They carry the network's time, because a phone's clock may be wrong. */
export async function signRequest(session: Session, { institution, method, patient, body }: PatientRequest): Promise<Record<string, unknown>> {
  const askedMs: number = (await session.rpc.call("node.status")).clock?.time_ms ?? Date.now();
  const head = packed([fromHex(session.chainId), fromHex(institution), method, fromHex(patient), BigInt(askedMs)]);
  const signature = toHex(session.wallet.sign(tagged("consilium/patient-request/1", head, body)));
  return { patient, body: toBase64(body), key: session.wallet.signingKey, asked_ms: askedMs, signature };
}

/** Sends a request with a JSON body. If another node relays it, it is encrypted for the institution. */
export async function sendRequest<Result>(session: Session, institution: string, method: string, patient: string, value: object): Promise<Result> {
  const [node] = (await nodesOf(session, [institution])).values();
  return node.call(method, await signRequest(session, { institution, method, patient, body: new TextEncoder().encode(JSON.stringify(value)) }));
}
