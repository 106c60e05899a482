// What a host offers to the device that has scanned its code, and what that device answers.

import { fromBase64, toBase64 } from "../../client/base64.js";
import { sealTo } from "../../client/boxes.js";
import { newKeyProof } from "../../client/lost-keys.ts";
import { require } from "../../client/refused.js";
import type { Session } from "../../client/session.js";
import { commitmentsOf, makeSecret, sealParcels } from "../../client/sharing.js";
import { sodium } from "../../client/sodium.js";
import { Wallet } from "../../client/wallet.js";
import { fromHex, toHex } from "../../msgpack.js";
import { CHEAP, type Home } from "../home.js";

const LABEL_CHARS_MAX = 64;
/** The name under which the home stores a new wallet that the ledger may not have yet. */
export const NEXT_WALLET = "next-wallet";

/** Reception offers a patient's account: one that the institution manages (`claim`), or one whose keys are lost (`recovery`). */
export interface AccountOffer {
  kind: "claim" | "recovery";
  institution: string;
  account: string;
  name: string;
  generation: number;
  compartments: string[];
}

/** A patient offers a copy of their wallet, and of what applications store beside it. */
export interface DeviceOffer {
  kind: "device";
  file: string;
  secret: string;
  things: Record<string, unknown>;
  /** The custodians that already have a backup of the categories. */
  backup?: string;
}

/** Reception asks a patient to appoint a guardian. */
export interface GuardianOffer {
  kind: "guardian";
  account: string;
  guardian: string;
  guardianName: string;
  untilMs: number;
}

/** The wallet that the device must store before it sends `answer`, which contains no secret that the host can read. */
export interface Acceptance {
  wallet: Wallet;
  answer: object;
}

export async function deviceOffer(home: Home): Promise<DeviceOffer> {
  const secret = toHex(sodium.randombytes_buf(32));
  // The draft of an upload stays on this device, because it can hold a large file.
  const things = Object.fromEntries(Object.keys(home.kept.things ?? {}).filter((name) => name !== "uploads" && name !== NEXT_WALLET).map((name) => [name, home.things(name)]));
  return { kind: "device", file: toBase64(await home.wallet.sealed(secret, CHEAP)), secret, things, backup: home.kept.backup };
}

export async function acceptOffer(session: Session, offer: AccountOffer | DeviceOffer): Promise<Acceptance> {
  if (offer.kind === "device") return { wallet: await Wallet.opened(fromBase64(offer.file), offer.secret), answer: {} };
  require(offer.kind === "claim" || offer.kind === "recovery", "portal.pairing_invalid");
  const label = Array.from(offer.name).slice(0, LABEL_CHARS_MAX).join("");
  const wallet = (await Wallet.create(label, "patient")).speakingFor(offer.account);
  if (offer.kind === "recovery") return { wallet, answer: provedKeys(session, wallet, offer.generation) };
  const { wallet: claimingWallet, sealed } = await claimWith(session, offer, wallet);
  return { wallet: claimingWallet, answer: { sealed } };
}

const provedKeys = (session: Session, wallet: Wallet, generation: number): object =>
  ({ patient: wallet.identity, key: wallet.signingKey, encryption_key: wallet.encryptionKey, proof: newKeyProof(session.chainId, wallet, generation) });

/** Makes a new key for each compartment, and encrypts the claim for the institution (client/operations/consent/handover.py). */
export async function claimWith(session: Session, offer: Pick<AccountOffer, "institution" | "generation" | "compartments">, wallet: Wallet): Promise<{ wallet: Wallet; sealed: string }> {
  const keys = provedKeys(session, wallet, offer.generation);
  const encryptionKeys = new Map<string, Promise<string>>();
  const encryptionKeyOf = (id: string): Promise<string> => {
    if (!encryptionKeys.has(id)) encryptionKeys.set(id, session.state("identity", id).then((known) => known.encryption_key));
    return encryptionKeys.get(id) as Promise<string>;
  };
  const made = await Promise.all(offer.compartments.map(async (compartment) => {
    const { epoch: current } = await session.state("compartment", compartment);
    const { commitments: former, custodians } = await session.state("epoch", compartment, current);
    const [epoch, secret] = [current + 1, makeSecret(former.length, custodians.length)];
    const commitments = commitmentsOf(secret);
    const parcels = sealParcels(secret, { chain_id: session.chainId, compartment, epoch, commitments }, await Promise.all(custodians.map(encryptionKeyOf)));
    return { kept: { compartment, epoch, secret }, claimed: { compartment, epoch, custodians, blinding: wallet.classBlinding(compartment), commitments, parcels: parcels.map(toBase64) } };
  }));
  const plain = new TextEncoder().encode(JSON.stringify({ ...keys, compartments: made.map((one) => one.claimed) }));
  const sealed = toBase64(sealTo(fromHex(await encryptionKeyOf(offer.institution)), plain));
  return { wallet: wallet.keeping(...made.map((one) => one.kept)), sealed };
}
