// Passkeys that unlock a wallet: the authenticator computes 32 bytes from a salt, the same each time and for this site
// alone (WebAuthn's `prf`). They never leave the device, and nobody is logged in anywhere by them.
//
// Source: W3C Web Authentication Level 3, section 10.1.4 (prf).

import { Refused, require } from "../client/refused.js";
import { sodium } from "../client/sodium.js";

const TIMEOUT_MS = 120_000;
const ALGORITHMS = [-8, -7, -257]; // Ed25519, ES256, RS256

/** Whether this browser has them here: not for a page from disk, nor for an address without a name. */
export const arePossible = () =>
  globalThis.isSecureContext && "PublicKeyCredential" in globalThis && /[a-z]/i.test(location.hostname);

/** The authenticator cannot derive a key, so its passkey could not protect a wallet. */
export class PrfUnsupported extends Refused {}

/** Make one, for a wallet. Asks the person twice on some devices. @param {{identity: string, label: string}} of */
export async function make({ identity, label }) {
  const salt = sodium.randombytes_buf(32);
  const made = await asked(() => navigator.credentials.create({ publicKey: {
    rp: { name: "Consilium" },
    user: { id: sodium.randombytes_buf(16), name: `${label} (${identity.slice(0, 8)})`, displayName: label },
    challenge: sodium.randombytes_buf(32), // nobody is to be convinced: the 32 bytes are what counts
    pubKeyCredParams: ALGORITHMS.map((alg) => ({ type: "public-key", alg })),
    authenticatorSelection: { residentKey: "preferred", userVerification: "required" },
    timeout: TIMEOUT_MS,
    extensions: { prf: { eval: { first: salt } } },
  } }));
  const { prf } = made.getClientExtensionResults();
  if (!prf?.enabled) throw new PrfUnsupported("portal.no_prf");
  const lock = { kind: /** @type {const} */ ("passkey"), credential: new Uint8Array(made.rawId), salt };
  return { lock, key: keyOf(prf) ?? (await ask([lock])).key };
}

/** Have one of the wallet's passkeys answer. @template {{credential?: Uint8Array, salt: Uint8Array}} L @param {L[]} locks */
export async function ask(locks) {
  /** @type {any} */
  const evalByCredential = Object.fromEntries(locks.map(({ credential, salt }) => [base64url(credential), { first: salt }]));
  const found = await asked(() => navigator.credentials.get({ publicKey: {
    challenge: sodium?.randombytes_buf(32) ?? crypto.getRandomValues(new Uint8Array(32)),
    allowCredentials: locks.map(({ credential }) => ({ type: "public-key", id: /** @type {any} */ (credential) })),
    userVerification: "required",
    timeout: TIMEOUT_MS,
    extensions: { prf: { evalByCredential } },
  } }));
  const key = keyOf(found.getClientExtensionResults().prf);
  const lock = locks.find(({ credential }) => base64url(credential) === found.id);
  require(key && lock, "portal.no_passkey", "the authenticator gave no secret");
  return { lock, key };
}

const keyOf = (prf) => (prf?.results?.first ? new Uint8Array(prf.results.first) : null);
const base64url = (bytes) =>
  btoa(String.fromCharCode(...bytes)).replaceAll("+", "-").replaceAll("/", "_").replace(/=+$/, "");

/** @param {() => Promise<any>} act */
async function asked(act) {
  try {
    return await act();
  } catch (error) {
    throw new Refused("portal.no_passkey", error.message); // refused by the person, or nothing that fits
  }
}
