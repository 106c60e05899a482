// The gateway's requests for drafting and signing a prescription.

import { fromBase64, toBase64 } from "consilium-web/client/base64.js";
import { Api } from "consilium-web/portal/parts/api.ts";
import type { Shift } from "consilium-web/portal/shift/shift.js";

export interface Parameter {
  name: string;
  resource?: object;
  valueBoolean?: boolean;
  valueCode?: string;
  valueString?: string;
}

interface Task {
  resourceType: string;
  id: string;
  input?: { valueBase64Binary: string }[];
  identifier?: { value: string }[];
  note?: { text: string }[];
}

/** The patient's code, and the gateway's warnings about what it could not do after issuing the prescription. */
export interface Issued {
  code: string;
  notes: string[];
}

/** Sends a request for the purpose for which the chart is open, so that a check in an emergency reads the emergency's records. */
export async function post<Result = unknown>(shift: Shift, purpose: string, path: string, body: unknown, key: string = crypto.randomUUID()): Promise<Result> {
  const options = { body, key, headers: { "Purpose-Of-Use": purpose } };
  const text = await (await new Api(shift, "prescription").request("POST", path, options)).text();
  return (text ? JSON.parse(text) : undefined) as Result;
}

/** Stores a draft, and returns the id of its Task and the bytes to sign. */
export async function createDraft(shift: Shift, purpose: string, parameter: Parameter[]): Promise<{ id: string; text: Uint8Array }> {
  const bundle = await post<{ entry: { resource: Task }[] }>(shift, purpose, "/fhir/MedicationRequest/$draft", { resourceType: "Parameters", parameter });
  const [{ resource: task }] = bundle.entry;
  return { id: task.id, text: fromBase64(task.input?.[0].valueBase64Binary ?? "") };
}

/** Issues a draft. Repeating the request issues it only once. */
export async function issueDraft(shift: Shift, purpose: string, id: string, signedText: Uint8Array): Promise<Issued> {
  const body = { resourceType: "Parameters", parameter: [{ name: "text", valueBase64Binary: toBase64(signedText) }] };
  const task = await post<Task>(shift, purpose, `/fhir/Task/${id}/$sign`, body);
  return { code: task.identifier?.[0].value ?? "", notes: (task.note ?? []).map(({ text }) => text) };
}
