// Recognises witness policies and `.tlog-proof` files among the dropped files, and verifies receipts with them.

import { Malformed, toHex } from "../../msgpack.js";
import { readReceipt } from "../../receipt.js";
import { PROOF_HEADER, parseProof } from "../../witnessing/checkpoints.ts";
import type { Policy } from "../../witnessing/policy.ts";
import { VerificationError, readPolicy, verifyWitnessed } from "../../witnessing/verify.ts";

type PathFile = { kind: "path"; text: string; height: bigint };
export type WitnessFile = PathFile | { kind: "policy"; policy: Policy } | { kind: "bad-policy" | "bad-path" | "token" };
/** The policy that was dropped last (null if it has an error), and all dropped paths. */
export type Trust = { policy: Policy | null; paths: PathFile[] };

/** The text `proofs.why.*` for each error code. */
const REASONS: Record<string, string> = {
  "receipt.bad_data": "data",
  "receipt.bad_path": "path",
  "receipt.bad_header": "header",
  "receipt.wrong_chain": "policy",
  "receipt.wrong_version": "newer",
  "receipt.untrusted": "trust",
};

/** The object identifier of an RFC 3161 token's contents, id-ct-TSTInfo, in DER. */
const TOKEN_TYPE = "060b2a864886f70d0109100104";

/** Returns what a file is, or null if it is not a policy, a path or the token of a time-stamp authority. */
export async function identifyWitnessFile(bytes: Uint8Array, text: string): Promise<WitnessFile | null> {
  if (bytes[0] === 0x30 && toHex(bytes.subarray(0, 256)).includes(TOKEN_TYPE)) return { kind: "token" };
  const isPath = text.startsWith(PROOF_HEADER);
  if (!isPath && !/^[ \t]*(quorum[ \t]+\S+[ \t]*(#.*)?$|log[ \t]+\S+\+[0-9a-f]{8}\+)/m.test(text)) return null;
  try {
    return isPath ? { kind: "path", text, height: parseProof(text).index } : { kind: "policy", policy: await readPolicy(text) };
  } catch (error) {
    if (!(error instanceof Malformed)) throw error;
    return { kind: isPath ? "bad-path" : "bad-policy" };
  }
}

/** Returns the trust that these files establish, or null if none is a policy. The newest file comes first. */
export function trustOf(files: WitnessFile[]): Trust | null {
  const newest = files.find((file) => file.kind === "policy" || file.kind === "bad-policy");
  if (!newest) return null;
  return { policy: newest.kind === "policy" ? newest.policy : null, paths: files.filter((file) => file.kind === "path") };
}

/**
 * Verifies a receipt with each path for its height, and also with its chain's genesis file if that is known.
 * `logs` counts the logs that contain the receipt, and those that the policy lists for its chain.
 */
export async function provedUnder(bytes: Uint8Array, { policy, paths }: Trust, known: { chainId: Uint8Array }[]) {
  if (!policy) return { why: "bad-policy" };
  let header;
  try {
    ({ header } = (await readReceipt(bytes)).receipt);
  } catch (error) {
    if (!(error instanceof Malformed)) throw error;
    return { why: "data" };
  }
  const genesis = known.find((one) => toHex(one.chainId) === toHex(header.chainId));
  let why: string | null = null;
  const results = [];
  for (const { text } of paths.filter((path) => path.height === header.height)) {
    try {
      results.push(await verifyWitnessed(bytes, text, policy, genesis));
    } catch (error) {
      if (!(error instanceof VerificationError)) throw error;
      why ??= REASONS[error.code];
    }
  }
  if (!results.length) return { why: why ?? "unwitnessed" };
  const [earliest] = results.toSorted((one, other) => one.witnessed.noLaterThanMs - other.witnessed.noLaterThanMs);
  const listed = new Set(policy.logs.map((log) => log.name).filter((origin) => origin.endsWith(`/${earliest.chainId}`)));
  return { ...earliest, logs: { found: new Set(results.map((one) => one.witnessed.origin)).size, listed: listed.size } };
}
