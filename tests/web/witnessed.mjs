// Verifies the cases on standard input with the browser's verifier, and prints each time or error code.
import { readFileSync } from "node:fs";
import { Malformed } from "../../web/msgpack.js";
import { readPolicy, verifyWitnessed } from "../../web/witnessing/verify.ts";

async function outcome({ receipt, proof, policy, genesis }) {
  try {
    const found = await verifyWitnessed(Uint8Array.from(Buffer.from(receipt, "hex")), proof, await readPolicy(policy), genesis);
    return found.witnessed.noLaterThanMs;
  } catch (error) {
    if (!(error instanceof Malformed)) throw error;
    return error.code ?? "witness.bad_policy";
  }
}

console.log(JSON.stringify(await Promise.all(JSON.parse(readFileSync(0, "utf8")).map(outcome))));
