// The dialog in which a patient sends a prescription to a pharmacy, with their allergies if they allow it.

import { html, nothing } from "lit";
import type { Session } from "consilium-web/client/session.js";
import { toHex } from "consilium-web/msgpack.js";
import { contextOf } from "consilium-web/portal/chart/context.ts";
import type { Home } from "consilium-web/portal/home.js";
import { t } from "consilium-web/portal/parts/language.js";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { sign } from "consilium-web/portal/parts/sign.js";
import type { ChartSource } from "consilium-web/portal/records/source.ts";
import { walletSource } from "consilium-web/portal/records/wallet-source.ts";
import { accountOf } from "./account-link.ts";
import { allow, pharmacies } from "./acting.js";
import { allergyLines } from "./allergies.ts";
import type { Found } from "./finding.js";
import { channelTo } from "./inbox.ts";
import { readSlip } from "./slip.js";

const PERMIT_LIFETIME_MS = 14 * 86_400_000;
const WRITING_LIFETIME_MS = 364 * 86_400_000;
const randomId = (): string => toHex(crypto.getRandomValues(new Uint8Array(16)));
/** These limits are those of model/delivery.py. */
const ALLERGIES_MAX = 40;
const ALLERGY_CHARS_MAX = 160;

export interface Reader {
  session: Session;
  home: Home;
  patient: string;
}

/** Waits for a chart to load, and returns its allergies, or null if they cannot be read. */
async function loadAllergies(source: ChartSource): Promise<string[] | null> {
  await source.whenLoaded();
  if (!["complete", "partial"].includes(source.availability("allergies"))) return null;
  return withinLimits(allergyLines(contextOf(source, source.records, true).chart.allergies));
}

function withinLimits(lines: string[]): string[] {
  const kept = lines.length > ALLERGIES_MAX ? lines.slice(0, ALLERGIES_MAX - 1) : lines;
  const shortened = kept.map((line) => (line.length > ALLERGY_CHARS_MAX ? `${line.slice(0, ALLERGY_CHARS_MAX - 1).toWellFormed()}…` : line));
  return kept === lines ? shortened : [...shortened, t("medicines.send.more", { count: lines.length - kept.length })];
}

/** Asks for a pharmacy and sends it the prescription. Returns whether the pharmacy has stored the order. */
export async function sendToPharmacy(reader: Reader, code: string, found: Found): Promise<boolean> {
  const { session, patient } = reader;
  // The pharmacy shows allergies only with a prescription that names the same account.
  const isForPatient = accountOf(found.text?.prescription.patient ?? []) === patient;
  const [ids, allergies] = await Promise.all([pharmacies(session), isForPatient ? loadAllergies(walletSource(reader)) : null]);
  const choices = await Promise.all(ids.map(async (id) => ({ id, name: calledText(await nameOf(session, id)) })));
  const shows = html`<label>${t("medicines.allow.who")}<select name="pharmacy" required>
      ${choices.length > 1 ? html`<option value=""></option>` : nothing}
      ${choices.map(({ id, name }) => html`<option value=${id}>${name}</option>`)}</select></label>
    <p>${t(choices.length ? "medicines.send.means" : "medicines.allow.none")}</p>
    ${allergies ? html`<label class="check"><input name="allergies" type="checkbox"> ${t("medicines.send.allergies")}</label>
      <p class="soft">${allergies.join("; ") || t("medicines.send.noAllergies")}</p>` : html`<p class="soft">${t("medicines.send.withoutAllergies")}</p>`}
    ${isForPatient ? html`<label class="check"><input name="writing" type="checkbox"> ${t("medicines.send.trust")}</label>
      <p class="soft">${t("medicines.send.trust.means")}</p>` : nothing}`;
  const id = randomId();
  return sign({ title: t("medicines.send"), button: t("medicines.send.confirm"), shows, act: async (form: FormData) => {
    const pharmacy = form.get("pharmacy") as string;
    const permit = await allow(session, readSlip(code), found.number, pharmacy, found.timeMs + PERMIT_LIFETIME_MS);
    // This names the patient and the pharmacy on the ledger, so it happens only on request.
    if (form.has("writing")) await session.act("writing.order", { order: randomId(), patient, author: pharmacy, not_after: found.timeMs + WRITING_LIFETIME_MS });
    await channelTo(session, pharmacy, patient).call("send", { id, permit, allergies: form.has("allergies") ? allergies : null });
  } });
}
