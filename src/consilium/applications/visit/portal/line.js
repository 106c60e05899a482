// What two browsers tell each other before they can talk: where they are, and by which certificate they know each other. Servers
// carry it, so each text is signed by its author's key for this visit, and a server can lose one, but neither change nor invent one.
//
// Whoever opens the page draws a *presence*, and a text names that of its author and that of its reader. So what was said to a page
// that was closed meanwhile means nothing to the next one, and the other side notices that somebody came back.

import { tagged } from "consilium-web/client/hash.js";
import { Refused } from "consilium-web/client/refused.js";
import { sodium } from "consilium-web/client/sodium.js";
import { fromHex, packed, toHex } from "consilium-web/msgpack.js";

/** A description with its candidates has 3 to 8 kB. */
const TEXT_CHARS_MAX = 24_000;
/** So often somebody opens the page anew in one visit, at most. */
const PRESENCES_MAX = 256;
const PRESENCE = /^[0-9a-f]{16}$/;
const TAG = "consilium/visit/talk/1";

/** To whoever of the other side is there. */
export const ANYBODY = "";

/**
 * `sides` are the signing keys of patient and clinician, as the visit names them; `side` is which of them this one is, 0 or 1.
 * @typedef {{chainId: string, visit: string, sides: string[], side: number, sign: (digest: Uint8Array) => Uint8Array}} Place
 * @typedef {{from: string, to: string, said: any, isNew: boolean}} Heard
 */

export class Line {
  #place;
  #number = 0;
  /** By presence of the other side, the number of its last text. @type {Map<string, number>} */
  #heard = new Map();

  /** @param {Place} place */
  constructor(place) {
    this.#place = place;
    this.presence = toHex(sodium.randombytes_buf(8));
  }

  /** A text for the other side. @param {string} to their presence, or ANYBODY @param {any} said @returns {string} */
  write(to, said) {
    const words = JSON.stringify(said);
    const number = ++this.#number;
    const signature = toHex(this.#place.sign(this.#digest(this.#place.side, this.presence, to, number, words)));
    return JSON.stringify([this.presence, to, number, words, signature]);
  }

  /**
   * What the other side said; null where it was said to a page that is closed. Refuses `visit.talk_changed` where the other side did
   * not say so, or said it before. @param {string} text @returns {Heard | null}
   */
  read(text) {
    const { from, to, number, words } = this.#checked(text);
    const last = this.#heard.get(from);
    if (number <= (last ?? 0)) throw changed("a text came twice");
    if (last === undefined && this.#heard.size >= PRESENCES_MAX) throw changed("too many pages of the other side");
    this.#heard.set(from, number);
    return to === ANYBODY || to === this.presence ? { from, to, said: JSON.parse(words), isNew: last === undefined } : null;
  }

  #checked(text) {
    const [from, to, number, words, signature] = parsed(text);
    const other = 1 - this.#place.side;
    const digest = this.#digest(other, from, to, number, words);
    if (!sodium.crypto_sign_verify_detached(fromHex(signature), digest, fromHex(this.#place.sides[other]))) {
      throw changed("a text is not signed by the other side");
    }
    return { from, to, number, words };
  }

  #digest(side, from, to, number, words) {
    const { chainId, visit } = this.#place;
    return tagged(TAG, packed([fromHex(chainId), fromHex(visit), BigInt(side), from, to, BigInt(number), words]));
  }
}

const changed = (detail) => new Refused("visit.talk_changed", detail);

/** @param {string} text @returns {[string, string, number, string, string]} */
function parsed(text) {
  let parts;
  try {
    parts = text.length <= TEXT_CHARS_MAX ? JSON.parse(text) : null;
  } catch {
    parts = null;
  }
  const isSound = Array.isArray(parts) && parts.length === 5 && PRESENCE.test(parts[0]) && (parts[1] === ANYBODY || PRESENCE.test(parts[1])) &&
    Number.isSafeInteger(parts[2]) && parts[2] > 0 && typeof parts[3] === "string" && /^[0-9a-f]{128}$/.test(parts[4]);
  if (!isSound) throw changed("a text has another form");
  return parts;
}
