// Fetches and decrypts a consent's conditions, like `open_conditions` in client/crypto/obligations.py.

import { SINGLE_USE, decrypt } from "../../client/boxes.js";
import { decode } from "../../client/codec.js";
import { tagged } from "../../client/hash.js";
import { Refused } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { fromHex, toHex } from "../../msgpack.js";
import { sealedConditions } from "./members.ts";

const MAGIC = "consilium obligations 1\n";
const LENGTH_BYTES = 4;

/** The decoder returns short byte strings as hexadecimal text. */
const bytesOf = (value: string | Uint8Array): Uint8Array => (typeof value === "string" ? fromHex(value) : value);

/** Returns the conditions of a consent of the session's patient. A delegated consent has those of its `parent`. */
export async function conditionsOf(session: Session, consent: string, digest: string, parent: string | null): Promise<object[]> {
  const raw = (await sealedConditions(session, consent)).find((one) => toHex(tagged("consilium/envelope/1", one)) === digest);
  if (!raw) throw new Refused("vault.unknown", "no member returned the consent's conditions");
  const sealed = decode("SealedConditions", raw.subarray(MAGIC.length));
  const key = keyOf(session, sealed.slots.map(bytesOf));
  if (toHex(tagged("consilium/obligations-key/1", key)) !== sealed.key_commitment) throw new Refused("sealing.damaged", "the key does not match its commitment");
  const plain: Uint8Array = decrypt(key, SINGLE_USE, bytesOf(sealed.body), tagged("consilium/obligations/1", fromHex(session.chainId)));
  const length = plain.subarray(0, LENGTH_BYTES).reduce((sum, byte) => sum * 256 + byte, 0);
  const document = decode("Conditions", plain.subarray(LENGTH_BYTES, LENGTH_BYTES + length));
  if (document.chain_id !== session.chainId || ![consent, parent].includes(document.consent)) {
    throw new Refused("sealing.damaged", "the conditions belong to another consent");
  }
  return document.conditions;
}

function keyOf({ wallet }: Session, slots: Uint8Array[]): Uint8Array {
  for (const slot of slots) {
    try {
      return wallet.unseal(slot);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
    }
  }
  throw new Refused("sealing.wrong_key", "the conditions are not encrypted for this wallet");
}
