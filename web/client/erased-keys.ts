// Creates the next key of each category whose key an erasure has destroyed. Until then, its new records wait at their authors.

import { deliverShares } from "./enrolment.js";
import type { Session } from "./session.js";
import { commitmentsOf, makeSecret } from "./sharing.js";
import type { Wallet } from "./wallet.js";

export interface ErasedKey {
  compartment: string;
  epoch: number;
}

/** Returns the patient's compartments whose current key is erased. There are none if the whole patient is erased. */
export async function erasedKeys(session: Session): Promise<ErasedKey[]> {
  const [chart, erasedPatient] = await Promise.all([session.state("patient", session.identity), session.state("erased_patient", session.identity)]);
  const compartments: string[] = erasedPatient ? [] : chart?.compartments ?? [];
  const keys = await Promise.all(compartments.map(async (compartment) => {
    const stones: { epoch: number }[] = (await session.state("erased_compartment", compartment))?.stones ?? [];
    if (!stones.length) return [];
    const epoch: number = (await session.state("compartment", compartment)).epoch;
    return stones.some((stone) => epoch <= stone.epoch) ? [{ compartment, epoch }] : [];
  }));
  return keys.flat();
}

/** Replaces the erased keys. `save` must store the wallet durably, and is awaited before a key is published. */
export async function renewErasedKeys(session: Session, save: (wallet: Wallet) => unknown): Promise<void> {
  for (const { compartment, epoch } of await erasedKeys(session)) {
    const { commitments, custodians } = await session.state("epoch", compartment, epoch);
    // An interrupted attempt may still publish the secret that it has saved.
    const saved = session.wallet.compartments.find((kept: { compartment: string; epoch: number }) => kept.compartment === compartment && kept.epoch === epoch + 1)?.secret;
    const secret = saved && saved.custodians === custodians.length ? saved : makeSecret(commitments.length, custodians.length);
    session.wallet = session.wallet.keeping({ compartment, epoch: epoch + 1, secret });
    await save(session.wallet);
    await session.act("records.begin_epoch", { compartment, commitments: commitmentsOf(secret), custodians });
  }
  await deliverShares(session);
}
