// Supplies the patient's prescriptions to the portal's medication list (web/portal/chart/prescriptions.ts).

import { html, nothing } from "lit";
import { Refused, isAway } from "consilium-web/client/refused.js";
import type { Session } from "consilium-web/client/session.js";
import { parseFhir } from "consilium-web/clinical/index.ts";
import type { PortalRecord } from "consilium-web/portal/chart/context.ts";
import type { Prescriptions } from "consilium-web/portal/chart/prescriptions.ts";
import type { PersonStorage } from "consilium-web/portal/home.js";
import { t } from "consilium-web/portal/parts/language.js";
import { show, type Found } from "./finding.js";
import { addressOf, keep, kept, type Kept } from "./keeping.js";
import { readSlip } from "./slip.js";
import { became, isOpen, left } from "./words.js";

/** With these errors the institution that keeps the prescription does not respond, and the patient can still show its code. */
const UNREACHABLE = new Set(["custodian.stale", "letters.not_here", "recovery.unconfirmed"]);
const CONTAINED_ID = "prescribed-medication";

/** A kept prescription. `refusal` says why nobody can fill it, although it exists. */
export interface Medicine extends Kept {
  found: Found | null;
  isSilent?: boolean;
  refusal?: Refused | null;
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

/** Looks up kept prescriptions on the ledger, and remembers where it found them. */
export async function lookUpAll(session: Session, home: PersonStorage, wanted: Kept[]): Promise<Medicine[]> {
  const all = await Promise.all(wanted.map((one) => lookUp(session, one)));
  await keep(home, ...all.map(({ code, seen, medicine }) => ({ code, seen, medicine })));
  return all;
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

function recordOf(session: Session, { code, medicine, found }: Medicine): PortalRecord | null {
  const resource = found?.text ? requestOf(found) : undefined;
  if (!found || !resource) return null;
  const whom = resource.subject?.display;
  return {
    resource, recordId: `prescription-${addressOf(code)}`, source: found.text.clinic, recordedMs: found.text.signedMs, confirmed: true,
    categories: [], mediaType: "application/fhir+json", isFhir: true, prescription: { state: stateOf(found) },
    link: {
      href: `#/medicines/${addressOf(code)}`,
      label: () => t("medicines.open", { medicine }),
      state: () => html`${whom ? html`${t("medicines.for", { name: String(whom) })} ` : nothing}${left(found)}<br>${became(session, found)}`,
    },
  };
}

function unavailableRow(session: Session, { code, medicine, found, isSilent, refusal }: Medicine) {
  return html`<li><a href="#/medicines/${addressOf(code)}">${medicine || t("medicines.one")}</a>
    ${refusal ? html`<cs-refusal .error=${refusal}></cs-refusal>`
      : html`<p class="soft">${found ? became(session, found) : t(isSilent ? "medicines.away" : "medicines.gone")}</p>`}</li>`;
}

export async function loadPrescriptions(session: Session, home: PersonStorage): Promise<Prescriptions> {
  const all = await lookUpAll(session, home, kept(home));
  const records = all.map((one) => recordOf(session, one));
  const { open = [], over = [] } = Object.groupBy(all.filter((_, index) => !records[index]),
    ({ found, isSilent, refusal }) => (isSilent || refusal || (found && isOpen(found)) ? "open" : "over"));
  const rows = (some: Medicine[]) => html`<ul class="rows medicines">${some.map((one) => unavailableRow(session, one))}</ul>`;
  return {
    records: records.filter((record) => record !== null),
    unavailable: () => html`${open.length ? html`<p>${t("medicines.unlisted")}</p>${rows(open)}` : nothing}
      ${over.length ? html`<details><summary>${t("medicines.past", { count: over.length })}</summary>${rows(over)}</details>` : nothing}`,
  };
}
