// Where the two sides of a visit find each other: a room at the clinic's node, which passes on what they say (client/rooms.js).

import { stateKey } from "consilium-web/client/codec.js";
import { Room } from "consilium-web/client/rooms.js";

/**
 * @typedef {import("consilium-web/client/session.js").Session} Session
 * @typedef {import("consilium-web/client/carrying.js").ThingKey} ThingKey
 */

/** How the two know each other there. @param {Session} session @param {string} id @param {any} visit as the ledger has it @param {ThingKey} key @param {0 | 1} side @returns {import("./line.js").Place} */
export const placeOf = (session, id, visit, key, side) => ({ chainId: session.chainId, visit: id, sides: [visit.key, visit.desk], side, sign: key.sign });

/** The way in, for one side. @param {Session} session @param {string} id @param {any} visit @param {ThingKey} key */
export const doorOf = (session, id, visit, key) => async () => {
  const other = key.signingKey === visit.key ? visit.desk : visit.key;
  const room = new Room(session, { thing: stateKey("visit", id), key, other, at: visit.clinic });
  return { room, relays: await room.relays() };
};
