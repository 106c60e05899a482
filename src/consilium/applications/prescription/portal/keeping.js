// The slips that a patient keeps in this browser, beside the wallet and sealed as that is.

import { readSlip } from "./slip.js";

const APPLICATION = "prescription";

/**
 * `seen` is the number of the name under which it stood last, `medicine` what it said then.
 * @typedef {{code: string, seen: number, medicine: string}} Kept
 * @typedef {import("consilium-web/portal/home.js").PersonStorage} Home
 */

/** Newest first. @param {Home} home @returns {Kept[]} */
export const kept = (home) => home.things(APPLICATION) ?? [];

/** Keep slips, or what was seen of them since. @param {Home} home @param {Kept[]} some */
export function keep(home, ...some) {
  const changed = some.filter((one) => !kept(home).some((known) => JSON.stringify(known) === JSON.stringify(one)));
  if (!changed.length) return undefined;
  return home.keepThings(APPLICATION, (before) => {
    const all = new Map((before ?? []).map((one) => [one.code, one]));
    const added = changed.filter((one) => !all.has(one.code));
    for (const one of changed) all.set(one.code, one);
    return [...added, ...[...all.values()].filter((one) => !added.includes(one))];
  });
}

/** @param {Home} home @param {string} code */
export const forget = (home, code) => home.keepThings(APPLICATION, (before) => (before ?? []).filter((one) => one.code !== code));

/** By which the page's address names a slip: it says nothing to whoever finds it there. @param {string} code */
export const addressOf = (code) => readSlip(code).place(0).slice(0, 8);
