// Supplies the patient's prescriptions to the portal's medication list (web/portal/chart/prescriptions.ts).

import { html, nothing } from "lit";
import { Refused, isAway } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";
import { tagged } from "consilium-web/client/hash.js";
import { parseFhir } from "consilium-web/clinical/index.ts";
import { toHex } from "consilium-web/msgpack.js";
import type { PortalRecord } from "consilium-web/portal/chart/context.ts";
import type { Prescriptions } from "consilium-web/portal/parts/hooks.ts";
import type { PersonStorage } from "consilium-web/portal/home.js";
import { t } from "consilium-web/portal/parts/language.js";
import { name, sentence } from "consilium-web/portal/parts/sentence.js";
import { show, type Found } from "./finding.js";
import { currentOrder, loadInbox, type Order } from "./inbox.ts";
import { addressOf, keep, kept, type Kept } from "./keeping.js";
import { readSlip } from "./slip.js";
import { became, isOpen, left } from "./words.js";

/** With these errors the institution that keeps the prescription does not respond, and the patient can still show its code. */
const UNREACHABLE = new Set(["custodian.stale", "letters.not_here", "recovery.unconfirmed"]);
const CONTAINED_ID = "prescribed-medication";
const ORDER_SYSTEM = "urn:consilium:prescription:order";

/** A prescription that this device or its issuer keeps. `refusal` says why it cannot be filled, although it exists. */
export interface Medicine extends Kept {
  found: Found | null;
  isSilent?: boolean;
  refusal?: Refused | null;
  /** The institution that keeps the code for the patient, if one does. */
  issuer?: string;
  isOrdinary?: boolean;
  order?: Order;
}

type Resource = PortalRecord["resource"] & { medicationReference?: { reference?: string }; contained?: unknown[]; subject?: { display?: string } };

async function lookUp(session: Session, { code, seen, medicine }: Kept): Promise<Medicine> {
  try {
    const found = await show(session, readSlip(code), seen);
    return { code, seen: found.number, medicine: found.text?.prescription.medicine || medicine, found };
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    const isSilent = isAway(error) || UNREACHABLE.has(error.code);
    return { code, seen, medicine, found: null, isSilent, refusal: isSilent || error.code === "prescription.unknown" ? null : error };
  }
}

/**
 * Looks up a person's stored and delivered prescriptions on the ledger, or only the one with a page address.
 * `unreached` lists the institutions whose prescriptions and orders may be missing.
 */
export async function loadMedicines(session: Session, home: PersonStorage, address?: string): Promise<{ medicines: Medicine[]; unreached: string[] }> {
  const stored = kept(home);
  const { prescriptions, orders, unreached } = await loadInbox(session, home.person).catch((error) => {
    // The patient can show a stored code even while the network does not answer.
    if (!stored.length || !isAway(error)) throw error;
    return { prescriptions: [], orders: [], unreached: [] };
  });
  const isStored = (code: string) => stored.some((slip) => slip.code === code);
  const delivered = prescriptions.filter(({ code }) => !isStored(code)).map(({ code, medicine }) => ({ code, medicine, seen: 0 }));
  const wanted = [...delivered, ...stored].filter(({ code }) => address === undefined || addressOf(code) === address);
  const medicines = await Promise.all(wanted.map(async (slip) => {
    const medicine = await lookUp(session, slip);
    const reference = readSlip(slip.code).place(0);
    const ownOrders = orders.filter((order) => order.prescription === reference);
    const delivery = prescriptions.find(({ code }) => code === slip.code);
    [medicine.issuer, medicine.isOrdinary] = [delivery?.issuer, delivery?.is_ordinary];
    medicine.order = medicine.found ? currentOrder(ownOrders, medicine.found.state.pharmacy, medicine.found.number) : undefined;
    return medicine;
  }));
  await keep(home, ...medicines.filter(({ code }) => isStored(code)).map(({ code, seen, medicine }) => ({ code, seen, medicine })));
  return { medicines, unreached };
}

/** Renders a notice for each institution that did not answer. */
export const unreachedNotices = (session: Session, unreached: string[]): unknown =>
  unreached.map((institution) => html`<p class="soft">${sentence("medicines.unreached", { who: name(session, institution) })}</p>`);

/** Returns the identifier of the prescription's entry in the chart, as `resource_id` in workflows/chart_entries.py does. */
export function chartIdentifier(code: string) {
  const digest = tagged("consilium/prescription/chart/1", readSlip(code).documentKey);
  return { system: ORDER_SYSTEM, value: `rx-${toHex(digest.subarray(0, 16))}` };
}

/** Returns the MedicationRequest of a prescription, with its Medication contained in it. */
function requestOf({ text: { prescription } }: Found): Resource | undefined {
  let document: Resource & { entry?: { fullUrl?: string; resource?: Resource }[] };
  try {
    document = parseFhir(new TextDecoder().decode(prescription.bundle)) as typeof document;
  } catch {
    return undefined;
  }
  const entries = Array.isArray(document?.entry) ? document.entry : [{ resource: document }];
  const requests = entries.flatMap((entry) => (entry?.resource?.resourceType === "MedicationRequest" ? [entry.resource] : []));
  const request = requests.length === 1 ? requests[0] : requests.find(({ id }) => id === prescription.request);
  const reference = request?.medicationReference?.reference;
  const medication = entries.find((entry) => reference && [entry?.fullUrl, `Medication/${String(entry?.resource?.id)}`].includes(reference))?.resource;
  if (!request || !medication) return request;
  const contained = [request.contained ?? [], { ...medication, id: CONTAINED_ID }].flat();
  return { ...request, contained, medicationReference: { ...request.medicationReference, reference: `#${CONTAINED_ID}` } };
}

function stateOf(found: Found): NonNullable<PortalRecord["prescription"]>["state"] {
  const { state, stopped } = found.state;
  if (stopped || state === "cancelled" || state === "replaced") return "cancelled";
  if (isOpen(found)) return "open";
  return state === "issued" || state === "claimed" ? "expired" : "dispensed";
}

export function recordOf(session: Session, { code, medicine, found, order, isOrdinary }: Medicine): PortalRecord | null {
  const request = found?.text ? requestOf(found) : undefined;
  if (!found || !request) return null;
  const resource = { ...request, identifier: [request.identifier ?? [], chartIdentifier(code)].flat() };
  const whom = resource.subject?.display;
  return {
    resource, recordId: `prescription-${addressOf(code)}`, source: found.text.clinic, recordedMs: found.text.signedMs, confirmed: true,
    categories: [], mediaType: "application/fhir+json", isFhir: true, prescription: { state: stateOf(found) }, isOrdinary,
    link: {
      href: `#/medicines/${addressOf(code)}`,
      label: () => t("medicines.open", { medicine }),
      state: () => html`${whom ? html`${t("medicines.for", { name: String(whom) })} ` : nothing}${left(found)}<br>${became(session, found, order)}`,
    },
  };
}

function unavailableRow(session: Session, { code, medicine, found, isSilent, refusal, order }: Medicine) {
  return html`<li><a href="#/medicines/${addressOf(code)}">${medicine || t("medicines.one")}</a>
    ${refusal ? html`<cs-refusal .error=${refusal}></cs-refusal>`
      : html`<p class="soft">${found ? became(session, found, order) : t(isSilent ? "medicines.away" : "medicines.gone")}</p>`}</li>`;
}

export async function loadPrescriptions(session: Session, home: PersonStorage): Promise<Prescriptions> {
  const { medicines: all, unreached } = await loadMedicines(session, home);
  const records = all.map((one) => recordOf(session, one));
  const { open = [], over = [] } = Object.groupBy(all.filter((_, index) => !records[index]),
    ({ found, isSilent, refusal }) => (isSilent || refusal || (found && isOpen(found)) ? "open" : "over"));
  const rows = (some: Medicine[]) => html`<ul class="rows medicines">${some.map((one) => unavailableRow(session, one))}</ul>`;
  return {
    records: records.filter((record) => record !== null), isIncomplete: unreached.length > 0 || open.length > 0,
    unavailable: () => html`${unreachedNotices(session, unreached)}
      ${open.length ? html`<p>${t("medicines.unlisted")}</p>${rows(open)}` : nothing}
      ${over.length ? html`<details><summary>${t("medicines.past", { count: over.length })}</summary>${rows(over)}</details>` : nothing}`,
  };
}
