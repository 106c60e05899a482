// A slip: sixteen random bytes, from which everything follows that speaks for a prescription, finds it and opens it. The same as
// slip.py, which says more.

import { SECRET_BYTES, SLIP, SLIP_VIEW, readCode, writeCode } from "consilium-web/client/codes.js";
import { tagged } from "consilium-web/client/hash.js";
import { require } from "consilium-web/client/refused.js";
import { sodium } from "consilium-web/client/sodium.js";
import { bigEndian, fromHex, toHex } from "consilium-web/msgpack.js";

const short = (digest) => digest.subarray(0, SECRET_BYTES);

export class Slip {
  #names;

  /** @param {Uint8Array} secret @param {boolean} isView whether it finds and opens, and does not speak for the patient */
  constructor(secret, isView = false) {
    this.secret = secret;
    this.isView = isView;
    this.#names = isView ? secret : short(tagged("consilium/prescription/view/1", secret));
    const pair = isView ? null : sodium.crypto_sign_seed_keypair(tagged("consilium/prescription/slip/1", secret));
    /** The slip's own key, which signs for the patient; null for who may look alone. */
    this.key = pair && toHex(pair.publicKey);
    /** @param {Uint8Array} digest @returns {Uint8Array} */
    this.sign = (digest) => sodium.crypto_sign_detached(digest, pair.privateKey);
    /** Under which what it says is encrypted. */
    this.documentKey = tagged("consilium/prescription/document/1", this.#names);
  }

  /** For who may look and not speak. */
  get view() {
    return new Slip(this.#names, true);
  }

  /** Its name for its operation of that number, from 0. @param {number} number */
  name(number) {
    return toHex(short(tagged("consilium/prescription/name/1", this.#names, bigEndian(number, 8))));
  }

  /** Where it stands before that operation. @param {number} number */
  place(number) {
    return toHex(short(tagged("consilium/prescription/place/1", fromHex(this.name(number)))));
  }

  /** As people read and type it. */
  get code() {
    return writeCode(this.isView ? SLIP_VIEW : SLIP, this.secret);
  }

  /** For a QR code. */
  get link() {
    return `consilium:slip/${this.code}`;
  }
}

/** The slip of a code that somebody typed, or of the link that a picture says. @param {string} text */
export function readSlip(text) {
  const { kind, secret } = readCode(text, "prescription.bad_code");
  require(kind === SLIP || kind === SLIP_VIEW, "prescription.bad_code", "it is of a newer kind than this program knows");
  return new Slip(secret, kind === SLIP_VIEW);
}
