// The video call in which a second hospital checks who holds a proposed key.
//
// It uses a pairing channel at the first hospital's node. The channel is named after the proposed key, so only the
// device with that key can answer. The caller begins each message with their own key, which the device does not know yet.

import { Refused } from "../../client/refused.js";
import { partyOf } from "../../client/identities.ts";
import { Room } from "../../client/rooms.js";
import type { Session } from "../../client/session.js";
import { toHex } from "../../msgpack.js";
import type { VideoCall } from "../parts/hooks.ts";

const KEY_CHARS = 64;

export interface CallParties {
  deviceKey: string;
  callerKey: string;
  /** The institution that has proposed the key. */
  hospital: string;
}

function roomOf(session: Session, deviceKey: string, hospital: string, other: string | ((text: string) => string)): Room {
  const { wallet } = session;
  const key = { identity: null, signingKey: wallet.signingKey, sign: (digest: Uint8Array) => wallet.sign(digest) };
  return new Room(session, { thing: toHex(new TextEncoder().encode("pairing/")) + deviceKey, key, other, at: hospital });
}

const isUnopened = (error: unknown): boolean => error instanceof Refused && error.code === "rooms.unknown";

/** Returns the key and the employer of the person who is calling this device, or null unless they work at another hospital. */
export async function findCaller(session: Session, hospital: string): Promise<{ callerKey: string; institution: string } | null> {
  const keyIn = (text: string): string => text.slice(0, KEY_CHARS);
  const [text] = await roomOf(session, session.wallet.signingKey, hospital, keyIn).hear().catch((error) => (isUnopened(error) ? [] : Promise.reject(error)));
  const keyEntry = text && (await session.state("key", keyIn(text)));
  const caller = keyEntry && (await partyOf(session, keyEntry.identity));
  return caller?.kind === "practitioner" && caller.sponsor !== hospital ? { callerKey: keyIn(text), institution: caller.sponsor } : null;
}

/** Describes the call for the side that the session belongs to. */
export function identityCall(session: Session, { deviceKey, callerKey, hospital }: CallParties, otherName: string): VideoCall {
  const isCaller = session.wallet.signingKey === callerKey;
  return {
    otherName,
    place: { chainId: session.chainId, visit: deviceKey, sides: [deviceKey, callerKey], side: isCaller ? 1 : 0, sign: (digest) => session.wallet.sign(digest) },
    async enter() {
      const room = roomOf(session, deviceKey, hospital, isCaller ? deviceKey : callerKey);
      if (isCaller) await room.say(callerKey);
      const hear = async (): Promise<string[]> => {
        // A call that has begun outlasts its channel.
        const texts = await room.hear().catch((error) => Promise.reject(isUnopened(error) ? new Refused("rooms.closed") : error));
        return isCaller ? texts : texts.map((text) => text.slice(KEY_CHARS)).filter(Boolean);
      };
      return { room: { hear, say: (text: string) => room.say(isCaller ? callerKey + text : text) }, relays: await room.relays() };
    },
  };
}
