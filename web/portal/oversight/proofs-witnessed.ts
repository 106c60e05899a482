// Recognises witness policies and `.tlog-proof` files among the dropped files, and verifies receipts with them.

import { Malformed, toHex } from "../../msgpack.js";
import { readReceipt } from "../../receipt.js";
import { PROOF_HEADER, parseProof } from "../../witnessing/checkpoints.ts";
import type { Policy } from "../../witnessing/policy.ts";
import { VerificationError, readPolicy, verifyWitnessed } from "../../witnessing/verify.ts";

type PathFile = { kind: "path"; text: string; height: bigint };
export type WitnessFile = PathFile | { kind: "policy"; policy: Policy } | { kind: "bad-policy" | "bad-path" };
/** The policy that was dropped last, and all dropped paths. */
export type Trust = { policy: Policy; paths: PathFile[] };

/** The text `proofs.why.*` for each error code. */
const REASONS: Record<string, string> = {
  "receipt.bad_data": "data",
  "receipt.bad_path": "path",
  "receipt.bad_header": "header",
  "receipt.wrong_chain": "policy",
  "receipt.wrong_version": "newer",
  "receipt.untrusted": "trust",
};

/** Returns what a text is, or null if it is neither a policy nor a path. */
export async function identifyWitnessFile(text: string): Promise<WitnessFile | null> {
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
  const policy = files.find((file) => file.kind === "policy")?.policy;
  return policy ? { policy, paths: files.filter((file) => file.kind === "path") } : null;
}

/** Verifies a receipt with each path for its height, and also with its chain's genesis file if that is known. */
export async function provedUnder(bytes: Uint8Array, { policy, paths }: Trust, known: { chainId: Uint8Array }[]) {
  let header;
  try {
    ({ header } = (await readReceipt(bytes)).receipt);
  } catch (error) {
    if (!(error instanceof Malformed)) throw error;
    return { why: "data" };
  }
  const genesis = known.find((one) => toHex(one.chainId) === toHex(header.chainId));
  let why: string | null = null;
  for (const { text } of paths.filter((path) => path.height === header.height)) {
    try {
      return await verifyWitnessed(bytes, text, policy, genesis);
    } catch (error) {
      if (!(error instanceof VerificationError)) throw error;
      why ??= REASONS[error.code];
    }
  }
  return { why: why ?? "unwitnessed" };
}
