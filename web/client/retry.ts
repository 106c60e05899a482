// Repeats a request to a custodian that is briefly behind the network, for example while a failed primary is replaced.

import { Refused } from "./refused.js";
import { pause } from "./rpc.js";

const BEHIND_CODES = ["custodian.no_decision", "custodian.stale"];
const PAUSE_MS = 500;

/** Sends a request at most `attemptsMax` times. Throws any other error at once, and the last error if the custodian stays behind. */
export async function retryWhileBehind<T>(attemptsMax: number, request: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await request();
    } catch (error) {
      if (!(error instanceof Refused && BEHIND_CODES.includes(error.code)) || attempt >= attemptsMax) throw error;
    }
    await pause(PAUSE_MS);
  }
}
