// For whom somebody speaks beside themselves: a child, a parent.

import { pastEvents } from "../../client/events.js";
import { UNAUTHORISED } from "../../client/rpc.js";

/** By session: for whom it speaks, as the ledger proves it. @type {WeakMap<object, Promise<string[]>>} */
const known = new WeakMap();

/** @param {import("../../client/session.js").Session} session @returns {Promise<string[]>} the patients' ids */
export function speaksFor(session) {
  if (!known.has(session)) {
    const found = asked(session);
    found.catch(() => known.delete(session));
    known.set(session, found);
  }
  return known.get(session);
}

async function asked(session) {
  const patients = new Set();
  for await (const { subjects } of pastEvents(session.rpc, { kinds: ["representation.appointed"], subject: session.identity })) {
    if (subjects[0] !== session.identity) patients.add(subjects[0]);
  }
  const found = await Promise.all([...patients].map(async (patient) => {
    const { value, timeMs } = await session.stateAt("account", patient).catch((error) => {
      if (error.code !== UNAUTHORISED) throw error;
      return { value: null, timeMs: 0 }; // A portal listener hides the account from a former representative.
    });
    const isCurrent = value?.representatives.some((one) => one.identity === session.identity && timeMs < one.not_after);
    return isCurrent ? [patient] : [];
  }));
  return found.flat();
}
