// Adds patient-supplied records to a chart (contracts/writing/contributions.py).

import { classesOf } from "./enrolment.js";
import { type HeaderFields, sealRecord } from "./envelope.ts";
import { signRequest } from "./patient-requests.ts";
import { Refused } from "./refused.js";
import type { Session } from "./session.js";

const UPLOAD_TIMEOUT_MS = 300_000;
/** The HL7 security labels of each sensitivity category, by which consent conditions select records. */
export const SECURITY_LABELS: Record<string, string[]> = {
  general: ["N"], psychiatry: ["R", "PSY"], "substance-use": ["R", "SUD"], hiv: ["R", "HIV"], reproductive: ["R", "SEX"],
  genetics: ["R", "GDIS"], violence: ["R", "SDV"], "adolescent-confidential": ["R", "ADOL"], restricted: ["R"],
};

const CODE_SYSTEMS = "http://terminology.hl7.org/CodeSystem";

/** Returns the `meta.security` of a resource in these sensitive categories, or of a general one if there are none. */
export const securityCodings = (categories: readonly string[]): object[] => [
  { system: `${CODE_SYSTEMS}/v3-Confidentiality`, code: categories.length > 0 ? "R" : "N" },
  ...categories.map((category) => ({ system: `${CODE_SYSTEMS}/v3-ActCode`, code: SECURITY_LABELS[category]?.[1] ?? "PHY" })),
];

export interface NewRecord {
  id: string;
  header: Omit<HeaderFields, "labels">;
  payload: Uint8Array;
}

/** Records that become visible together. The caller chooses all ids, and reuses them in a retry. */
export interface Contribution {
  patient: string;
  bundle: string;
  /** One of `CLASSES`. A representative cannot tell the sensitive compartments apart, so their sensitive records are filed under all. */
  category: string;
  /** An existing record and its sensitive categories. If it is given, the new records get exactly its compartments instead. */
  filedWith?: { id: string; categories: readonly string[] };
  records: NewRecord[];
}

/** Encrypts, uploads and anchors records, unless the ledger has their bundle already. It is idempotent. */
export async function contribute(session: Session, { patient, bundle, category, filedWith, records }: Contribution): Promise<void> {
  if (await session.state("bundle", patient, bundle)) return;
  const { institution } = await session.rpc.call("node.status");
  if (!institution) throw new Refused("uploads.unavailable");
  const [compartment, ...also] = await (filedWith ? compartmentsOf(session, filedWith.id) : compartmentsFor(session, patient, category));
  const categories = !filedWith ? [category] : filedWith.categories.length ? filedWith.categories : ["general"];
  const labels = [...new Set(categories.flatMap((name) => SECURITY_LABELS[name] ?? SECURITY_LABELS.restricted))];
  const { epoch } = await session.state("compartment", compartment);
  const { commitments: [point], custodians } = await session.state("epoch", compartment, epoch);
  const custodianKeys: string[] = await Promise.all(custodians.map(async (id: string) => (await session.state("identity", id)).encryption_key));
  const operations: [string, object][] = [];
  for (const [position, { id: record, header, payload }] of records.entries()) {
    const context = { chain_id: session.chainId, record, compartment, epoch, author: patient };
    const { bytes, anchor, envelope } = sealRecord(session.wallet, { context, point, custodianKeys }, { ...header, labels }, payload);
    const request = await signRequest(session, { institution, method: "records.upload", patient, body: bytes });
    await session.rpc.call("records.upload", request, { timeoutMs: UPLOAD_TIMEOUT_MS });
    operations.push(["contributions.add", { record, compartment, also, epoch, bundle, position, count: records.length, anchor, envelope }]);
  }
  try {
    await session.submit(operations);
  } catch (error) {
    // An earlier attempt may have reached the ledger first.
    if (!(error instanceof Refused && error.code === "records.id_taken" && await session.state("bundle", patient, bundle))) throw error;
  }
}

async function compartmentsOf(session: Session, recordId: string): Promise<string[]> {
  const record = await session.state("record", recordId);
  if (!record) throw new Refused("erasure.unknown_record", recordId);
  return [record.compartment, ...record.also];
}

/** Returns the ids of a category's compartments in ascending order. */
async function compartmentsFor(session: Session, patient: string, category: string): Promise<string[]> {
  if (patient === session.identity) return Object.entries(await classesOf(session)).filter(([, name]) => name === category).map(([id]) => id);
  const compartments: string[] = (await session.state("patient", patient)).compartments;
  const entries = await Promise.all(compartments.map((id) => session.state("compartment", id)));
  return compartments.filter((_, index) => entries[index].general === (category === "general"));
}
