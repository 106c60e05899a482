// A patient earns by a visit that took place, with its slip (offers.py).

import { readSlip } from "./keys.js";

/** The word begins the last part: the name of a host may have it too. */
const SLIP = /(?:^|[#/=])\s*VISIT[^#/=.]*$/i;

/** @param {string | Uint8Array} given */
export const earningKey = (given) => (typeof given === "string" && SLIP.test(given) ? readSlip(given).key : null);
