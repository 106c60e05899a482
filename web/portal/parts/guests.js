// What a patient calls those whom they sent a link, as the links' letters say: only the patient can open these.

import { invitations } from "../../client/guests.js";

/** @typedef {import("../../client/session.js").Session} Session */

/** The passcode of every app's link (gateway/protocols/patient_apps/guests.py). It is no secret: it tells apps from people. */
export const APP_PASSCODE = "SMART app";

/** @param {{passcode: string}} invitation */
export const isApp = ({ passcode }) => passcode === APP_PASSCODE;

/** By session. @type {WeakMap<Session, ReturnType<typeof invitations>>} */
const known = new WeakMap();

/** The session's links as they are now; names go by them from then on. @param {Session} session */
export function invited(session) {
  const found = invitations(session);
  known.set(session, found);
  return found;
}

/** Empty where no node has the letter any more. @param {Session} session @param {string} id @returns {Promise<string>} */
export async function guestName(session, id) {
  const before = known.get(session);
  const isThere = before && (await before.catch(() => [])).some((one) => one.guest === id);
  if (!isThere && known.get(session) === before) invited(session); // the first question, or somebody who was invited since
  return (await known.get(session)).find((one) => one.guest === id)?.label ?? "";
}
