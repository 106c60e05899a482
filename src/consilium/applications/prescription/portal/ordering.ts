// The dialog in which a patient sends a prescription to a pharmacy, with their allergies and medicines unless they decline.

import { html, nothing } from "lit";
import { Refused } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";
import { toHex } from "consilium-web/msgpack.js";
import type { Home } from "consilium-web/portal/home.js";
import { recordedDay, t } from "consilium-web/portal/parts/language.js";
import { otherAccounts } from "consilium-web/portal/parts/linked-accounts.ts";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import { walletSource } from "consilium-web/portal/records/wallet-source.ts";
import { accountOf } from "./account-link.ts";
import { allow, pharmacies } from "./acting.js";
import { type Attachment, attachmentOf } from "./attachment.ts";
import type { Found } from "./finding.js";
import { channelTo } from "./inbox.ts";
import { loadMedicines } from "./medications.ts";
import { readSlip } from "./slip.js";

const PERMIT_LIFETIME_MS = 14 * 86_400_000;
const WRITING_LIFETIME_MS = 364 * 86_400_000;
const randomId = (): string => toHex(crypto.getRandomValues(new Uint8Array(16)));

export interface Reader {
  session: Session;
  home: Home;
  patient: string;
}

async function loadAttachment(reader: Reader, code: string, found: Found): Promise<Attachment> {
  // The pharmacy shows an attachment only with a prescription that names the same account.
  if (accountOf(found.text?.prescription.patient ?? []) !== reader.patient) return { lists: null, stop: null };
  const { medicines, unreached } = await loadMedicines(reader.session, reader.home.thingsOf(reader.patient));
  const source = walletSource(reader);
  // The chart knows of its links, but only the institutions know of merged duplicates.
  const [others] = await Promise.all([reader.patient === reader.session.identity ? otherAccounts(reader.session).catch(() => null) : null, source.whenLoaded()]);
  const isIncomplete = unreached.length > 0 || Boolean(others?.accounts.length) || medicines.some(({ isOrdinary, isSilent }) => isOrdinary && isSilent);
  return attachmentOf(source, { code, found, seen: found.number, medicine: "" }, medicines, isIncomplete);
}

function sharingFields({ lists, stop }: Attachment): unknown {
  const warning = stop ? html`<p class="inset" role="alert">${t(`medicines.send.${stop.status}`, { day: recordedDay(stop.day) })}</p>` : nothing;
  if (!lists) return html`${warning}<p class="soft">${t("medicines.send.withoutAllergies")}</p>`;
  return html`${warning}<label class="check"><input name="allergies" type="checkbox" checked> ${t("medicines.send.allergies")}</label>
    <p class="soft">${t("fill.allergies")}: ${lists.allergies.join("; ") || t("medicines.send.none")}<br>
      ${t("fill.medicines")}: ${lists.chart.medicines.map(({ name }) => name).join("; ") || t("medicines.send.none")}</p>
    ${lists.chart.is_incomplete ? html`<p class="inset">${t("medicines.send.incomplete")}</p>` : nothing}
    <p class="soft">${t("medicines.send.ordinary")}</p>`;
}

/** A pharmacy with an earlier release refuses the new fields. It gets the allergies alone, but never an order without its stop. */
async function sendOrder({ session, patient }: Reader, pharmacy: string, order: object, { lists, stop }: Attachment): Promise<void> {
  const channel = channelTo(session, pharmacy, patient);
  try {
    await channel.call("send", { ...order, ...lists, ...(stop && { stop }) });
  } catch (error) {
    if (stop || !(error instanceof Refused && error.code === "rpc.invalid_params")) throw error;
    await channel.call("send", { ...order, allergies: lists?.allergies });
  }
}

/** Asks for a pharmacy and sends it the prescription. Returns whether the pharmacy has stored the order. */
export async function sendToPharmacy(reader: Reader, code: string, found: Found): Promise<boolean> {
  const { session, patient } = reader;
  const isForPatient = accountOf(found.text?.prescription.patient ?? []) === patient;
  const [ids, attachment] = await Promise.all([pharmacies(session), loadAttachment(reader, code, found)]);
  const choices = await Promise.all(ids.map(async (id) => ({ id, name: calledText(await nameOf(session, id)) })));
  const shows = html`<label>${t("medicines.allow.who")}<select name="pharmacy" required>
      ${choices.length > 1 ? html`<option value=""></option>` : nothing}
      ${choices.map(({ id, name }) => html`<option value=${id}>${name}</option>`)}</select></label>
    <p>${t(choices.length ? "medicines.send.means" : "medicines.allow.none")}</p>
    ${sharingFields(attachment)}
    ${isForPatient ? html`<label class="check"><input name="writing" type="checkbox"> ${t("medicines.send.trust")}</label>
      <p class="soft">${t("medicines.send.trust.means")}</p>` : nothing}`;
  const id = randomId();
  return sign({ title: t("medicines.send"), button: t("medicines.send.confirm"), shows, act: async (form: FormData) => {
    const pharmacy = form.get("pharmacy") as string;
    const permit = await allow(session, readSlip(code), found.number, pharmacy, found.timeMs + PERMIT_LIFETIME_MS);
    // This names the patient and the pharmacy on the ledger, so it happens only on request.
    if (form.has("writing")) await session.act("writing.order", { order: randomId(), patient, author: pharmacy, not_after: found.timeMs + WRITING_LIFETIME_MS });
    await sendOrder(reader, pharmacy, { id, permit }, form.has("allergies") ? attachment : { ...attachment, lists: null });
  } });
}
