// Verifies a receipt under a witness policy, offline and without any validator's key. It performs the same steps as
// `client/witnessing/verification.py`, and fails with the same codes.

import { Malformed, need, toHex } from "../msgpack.js";
import { checkStatement, headerHash, readReceipt, requireMerkleProof, verifyReceipt } from "../receipt.js";
import { includes, parseProof } from "./checkpoints.ts";
import { type Policy, verifyCheckpoint } from "./policy.ts";

export { readPolicy } from "./policy.ts";

type Part = "data" | "path" | "header";

/** A failed verification. `code` is from the error catalogue, such as `receipt.bad_path`. */
export class VerificationError extends Malformed {
  readonly code: string;

  constructor(code: string, message: string) {
    super(message);
    this.code = code;
  }
}

const wrong = (part: Part, reason: string) => new VerificationError(`receipt.bad_${part}`, `the ${part} is wrong: ${reason}`);

/** The failures of `receipt.js` that have their own code, by their message. */
const CODES: [RegExp, string][] = [
  [/^another chain's header/, "receipt.wrong_chain"],
  [/^a receipt of another version/, "receipt.wrong_version"],
  [/a header that you trust/, "receipt.untrusted"],
];

async function blaming<T>(part: Part, check: () => T | Promise<T>): Promise<T> {
  try {
    return await check();
  } catch (error) {
    if (!(error instanceof Malformed)) throw error;
    const code = CODES.find(([pattern]) => pattern.test(error.message))?.[1];
    if (code) throw new VerificationError(code, error.message);
    throw wrong(error.message === "the later header's history" ? "path" : part, error.message);
  }
}

/**
 * Returns what a receipt proves, with the checkpoint and its witnesses in `witnessed`. Throws `VerificationError`.
 * With `genesis` (its text, or the result of `readGenesis`), the validators' signatures must also verify.
 */
export async function verifyWitnessed(bytes: Uint8Array, proofText: string, policy: Policy, genesis: unknown = null) {
  const { receipt, isIntact } = await blaming("data", () => readReceipt(bytes));
  const proof = await blaming("path", () => parseProof(proofText));
  const { header } = receipt;
  const { checkpoint } = proof;
  const chainId = toHex(header.chainId);
  const isOfChain = (origin: string) => origin.endsWith(`/${chainId}`);
  if (!policy.logs.some((log) => isOfChain(log.name))) throw new VerificationError("receipt.wrong_chain", "the policy lists no log of the receipt's chain");
  if (!isOfChain(checkpoint.origin)) throw new VerificationError("receipt.wrong_chain", "the checkpoint and the receipt belong to different chains");

  await blaming("data", () => requireMerkleProof(receipt));
  const cosigned = await blaming("header", () => verifyCheckpoint(policy, checkpoint));
  if (header.version !== 1n) throw wrong("header", `it has the unknown version ${header.version}`);
  if (header.height >= checkpoint.size) throw wrong("header", `the checkpoint is stale: it ends before height ${header.height}`);
  if (proof.index !== header.height) throw wrong("path", `it starts at height ${proof.index}, but the header is at height ${header.height}`);
  if (!(await includes(proof, await headerHash(header)))) {
    if (await includes(proof, proof.extra)) throw wrong("header", `the checkpoint contains another header at height ${header.height}`);
    throw wrong("path", "it does not lead from the header to the checkpoint's root");
  }
  const fact = await blaming("data", () => checkStatement(receipt.statement, header, header.chainId));
  await blaming("data", () => need(isIntact, "the checksum is wrong: the file was damaged or changed"));
  const signed = genesis ? await blaming("header", () => verifyReceipt(bytes, genesis, null)) : null;
  return {
    ...fact, chainId, certifiedHeight: Number(header.height), timeMs: Number(header.time),
    network: signed?.network ?? null, sealedBy: signed?.sealedBy ?? [],
    witnessed: { origin: checkpoint.origin, size: Number(checkpoint.size), ...cosigned },
  };
}
