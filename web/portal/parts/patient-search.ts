// The requests behind the patient picker (gateway/workflows/staff/patient_search.py).

import type { Session } from "../../client/session.js";
import type { Shift } from "../shift/shift.js";
import { isCutOff } from "./outage.ts";
import { t } from "./work-texts.ts";

export interface FoundPatient {
  /** The account's id on the ledger. */
  id: string;
  name: string;
  /** A maiden name, for example. */
  other_names?: string[];
  born: string;
  sex: string;
  numbers: string[];
  phones: string[];
  deceased: boolean;
  /** The person's other accounts that matched. */
  linked?: string[];
  /** Whether the institution has no Patient resource, so that only the id is known. */
  isElsewhere?: boolean;
}

export interface SearchResult {
  patients: FoundPatient[];
  /** Sentences that qualify the result. */
  notes: string[];
}

export interface SearchScope {
  /** Also finds other institutions' patients by card, one-time key, national identifier or ledger id. */
  isNetworkWide?: boolean;
  /** Lets a network-wide search find an erased account by its ledger id, because its access log remains. */
  findsErased?: boolean;
}

interface MatchEntry {
  search?: { mode?: string };
  resource: { id: string; issue?: { details?: { text?: string } }[] };
}

/** A national identifier after its scheme, or the 12 characters of a one-time key, or the 152 of a card. */
const NETWORK_CODE = /^[a-z][a-z-]+:.+|^[a-z\d]{4}(?:[ -][a-z\d]{4}){2}$|^(?=.*\d)[a-z\d]{12}$|^(?:[a-z\d][\s-]*){152}$/i;

/** Searches the institution's own patients. If none matches, a network-wide search also asks the other institutions. */
export async function searchPatients(shift: Shift, text: string, { isNetworkWide, findsErased }: SearchScope = {}): Promise<SearchResult> {
  // Patients' forms import the picker too, and must not load the staff's modules with it.
  const { idIn, remember } = await import("../work/chart-source.js");
  const { fhir } = shift;
  const response: { patients: FoundPatient[]; is_complete: boolean } = await fhir.post(`${fhir.base.replace(/fhir$/, "staff")}/patients/_search`, { text });
  remember(shift, response.patients);
  const notes = response.is_complete ? [] : [t(isCutOff() ? "picker.outage" : "picker.incomplete")];
  if (response.patients.length) return { patients: response.patients, notes };
  const typedId = idIn(text);
  if (!isNetworkWide || isCutOff() || !(typedId || NETWORK_CODE.test(text))) return { patients: [], notes: [...notes, t("picker.onlyHere")] };
  const { id, warnings } = typedId ? { id: (await patientExists(shift.session, typedId, findsErased)) ? typedId : "", warnings: [] } : await matchOnNetwork(shift, text);
  const patients = id ? [(!typedId && (await findPatient(shift, id))) || unregisteredPatient(id)] : [];
  return { patients, notes: [...notes, ...warnings] };
}

async function matchOnNetwork({ fhir }: Shift, text: string): Promise<{ id: string; warnings: string[] }> {
  const { entry = [] }: { entry?: MatchEntry[] } = await fhir.post("Patient/$match", { resourceType: "Patient", identifier: [{ value: text }] });
  const issues = entry.flatMap(({ resource }) => resource.issue ?? []);
  return { id: entry.find(({ search }) => search?.mode === "match")?.resource.id ?? "", warnings: issues.map((issue) => issue.details?.text ?? "") };
}

const unregisteredPatient = (id: string): FoundPatient => ({ id, name: "", born: "", sex: "", numbers: [], phones: [], deceased: false, isElsewhere: true });

/** Returns one of the institution's own patients, or null if the user may not find a patient with this id. */
export async function findPatient(shift: Shift, id: string): Promise<FoundPatient | null> {
  return (await searchPatients(shift, id)).patients.find((patient) => patient.id === id) ?? null;
}

/** Returns whether an id belongs to a patient of the network. An erased patient counts only with `includesErased`. */
export async function patientExists(session: Session, id: string, includesErased = false): Promise<boolean> {
  const [account, erasure] = await Promise.all([session.state("identity", id), session.state("erased_patient", id)]);
  return account?.kind === "patient" && (includesErased || !erasure);
}
