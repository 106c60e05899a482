// The dialog in which a patient cancels a prescription. Its issuer signs for her, so that no transaction links her to it.

import { html, nothing } from "lit";
import { Refused } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";
import { t } from "consilium-web/portal/parts/language.js";
import { name, sentence } from "consilium-web/portal/parts/sentence.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import { cancel } from "./acting.js";
import { type Found, look } from "./finding.js";
import { channelTo } from "./inbox.ts";
import { readSlip } from "./slip.js";

/** An issuer's gateway looks for requests every two seconds, and its transaction then needs two blocks. */
const ISSUER_TIMEOUT_MS = 30_000;
const POLL_INTERVAL_MS = 1_000;

/** Returns once the issuer has blocked the prescription, and throws if it has ended in another way or is still valid. */
async function cancelAtIssuer(session: Session, patient: string, code: string, found: Found): Promise<void> {
  await channelTo(session, found.state.clinic, patient).call("cancel", code);
  const deadlineMs = performance.now() + ISSUER_TIMEOUT_MS;
  while (performance.now() < deadlineMs) {
    const { state } = await look(session, readSlip(code), found.number);
    if (state.state === "cancelled" || state.stopped) return;
    if (state.state === "replaced") throw new Refused("portal.cancellation_replaced");
    if (state.state === "filled" || state.state === "deleted") throw new Refused("portal.cancellation_too_late");
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
  throw new Refused("portal.cancellation_waits");
}

/** Asks before cancelling, and returns whether the prescription may have changed. `isDelivered` says that the issuer keeps the code for this patient. */
export async function cancelPrescription(session: Session, patient: string, code: string, found: Found, isDelivered: boolean): Promise<boolean> {
  const who = name(session, found.state.clinic);
  const shows = html`<p>${t("medicines.cancel.means")}</p>
    ${isDelivered ? html`<p>${sentence("medicines.cancel.issuer", { who })}</p>
      <label class="check"><input name="ownKey" type="checkbox"> ${t("medicines.cancel.myself")}</label>` : nothing}
    <p class="soft">${sentence("medicines.cancel.shows", { who })}</p>`;
  let hasTried = false;
  await sign({ title: t("medicines.cancel"), button: t("medicines.cancel"), danger: true, shows, act: (form: FormData) => {
    hasTried = true;
    return isDelivered && !form.has("ownKey") ? cancelAtIssuer(session, patient, code, found) : cancel(session, readSlip(code), found.number);
  } });
  return hasTried;
}
