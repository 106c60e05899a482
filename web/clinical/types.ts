// The input and output of the clinical layer. All output is plain data in the reader's language.
// Strings can contain text from records, so a page must render them as text, with `dir="auto"`.

/** One record of a chart. A caller may add fields, which it finds again in `Entry.record`. */
export interface ChartRecord {
  /** A FHIR R4 resource, decoded with `parseFhir`. Malformed values are tolerated. For a plain file, pass `{ resourceType: "Binary" }`. */
  resource: unknown;
  /** Unique within the chart. */
  recordId: string;
  /** The ID of the institution or person that wrote the record. References resolve within one source. */
  source: string;
  /** When the ledger recorded it. */
  recordedMs: number;
  /** False if nobody has confirmed that the author had a reason to write it. */
  confirmed: boolean;
  /** True if the ledger names the patient as the author. */
  isPatientSupplied?: boolean;
  /** The URL by which other resources of its bundle refer to it. */
  fullUrl?: string;
  /** The ledger's ID of the bundle in which it arrived. A `urn:` reference resolves within that bundle first. */
  bundleId?: string;
  /** A medication's ingredients in lower case, if a drug table lists them. */
  ingredients?: readonly string[];
  /** The flags that the institution's limits and mappings give an Observation and then each of its components, or "". */
  resultFlags?: readonly string[];
  /** What the institution's lists say about a problem or a medicine: whether it is major, and which alert it raises in the banner. */
  highlight?: { is_major: boolean; alert: string };
  /** Set this on a MedicationRequest from the prescription application. The ledger's state overrides the resource's status. */
  prescription?: { state: "open" | "dispensed" | "cancelled" | "expired"; note?: string };
}

export interface DisplayOptions {
  /** A BCP 47 tag such as "en-GB" or "de". Texts exist in English and German, and other languages get English. */
  locale: string;
  /** The reader's IANA time zone. The default is the device's zone. */
  timeZone?: string;
  /** The present, which decides ages, ended periods and upcoming appointments. The default is the device's clock. */
  nowMs?: number;
  /** Patients get everyday names for resource types and common measurements. The default is "clinician". */
  audience?: "clinician" | "patient";
  /** Where the reader works. The banner lists that institution's record numbers first. */
  institution?: ReaderInstitution;
}

export interface ReaderInstitution {
  id: string;
  /** The identifier systems of its record numbers, if it has configured any. */
  recordNumberSystems: readonly string[];
}

export interface PatientIdentifier {
  label: string;
  value: string;
  /** The ID of the institution whose record number this is. It is empty for other identifiers, and if no source issued the number. */
  source: string;
  /** The assigner that the identifier names, or the authority in its system if `source` does not identify the issuer. */
  issuer: string;
}

/** A date or time, as precise as it was recorded. */
export interface ClinicalDate {
  /** The recorded value, for `<time datetime>`. */
  iso: string;
  /** The first instant that the value covers, for sorting and plotting. */
  ms: number;
  precision: "year" | "month" | "day" | "time";
  /** The complete value: "May 2019", or "3 February 2027 at 09:30". */
  text: string;
  /** The value without its time of day: "3 February 2027". */
  day: string;
  /** The time of day: "09:30". It is empty if none was recorded. */
  time: string;
}

export type Severity = "critical" | "warning" | "info";

/** Something that a reader must see without expanding the entry. */
export interface Warning {
  code:
    | "entered-in-error" | "negated" | "status" | "unconfirmed" | "modifier" | "incomplete" | "result" | "high-risk"
    | "ended" | "not-started" | "contradiction" | "patient-supplied" | "specimen" | "leftover";
  severity: Severity;
  text: string;
}

export interface Status {
  /** The FHIR code, such as "on-hold". */
  code: string;
  text: string;
  /** True for the status that readers assume, such as "final". Every other status is also among the entry's warnings. */
  usual: boolean;
}

/** How a result compares with its reference range. */
export interface Interpretation {
  level: "critical" | "abnormal" | "normal" | "other";
  direction: "high" | "low" | null;
  /** The recorded code, such as "HH". It is empty if there is none. */
  code: string;
  text: string;
  /** True if the source recorded no flag, and the value lies outside the recorded reference range. */
  derived: boolean;
}

export interface Fact {
  /** The FHIR element, such as "dosageInstruction". */
  key: string;
  label: string;
  /** The complete text, which can be long and can contain line breaks. */
  text: string;
}

/** A component of an observation, or a member of a panel. Nested panels are flattened. */
export interface ResultRow {
  /** The record that holds the value. */
  recordId: string;
  title: string;
  value: string;
  /** `value` with a readable precision, for lists. */
  readable: string;
  referenceRange: string;
  interpretation: Interpretation | null;
  /** True if the result was entered in error. A page must strike it through. */
  voided: boolean;
  /** Warnings other than the interpretation, such as "Preliminary". */
  warnings: Warning[];
}

export interface Attachment {
  title: string;
  /** The media type with its parameters, such as "text/plain; charset=ISO-8859-1". */
  contentType: string;
  /** Base64 content, from the attachment itself or from a Binary that it refers to. */
  data?: string;
  /** Where the chart's source finds content that it has not loaded, and its size in bytes. */
  storedAt?: string;
  size?: number;
  /** The recorded URL. A page must not fetch it. */
  url?: string;
  /** The record of the chart that `url` refers to. */
  recordId?: string;
}

export type Category =
  | "medications" | "allergies" | "problems" | "results" | "vitals" | "immunizations" | "documents" | "encounters"
  | "appointments" | "procedures" | "care" | "family" | "alerts" | "devices" | "billing" | "directory" | "other";

/** The description of one record. */
export interface Entry<R extends ChartRecord = ChartRecord> {
  record: R;
  recordId: string;
  source: string;
  confirmed: boolean;
  /** The FHIR resource type. */
  type: string;
  typeLabel: string;
  category: Category;
  /** Never empty. */
  title: string;
  /** What belongs next to the title: a result, a dosage, reactions or an amount. It can be empty. */
  value: string;
  /** `value` with a readable precision, for lists. If it differs, the facts have the exact value. */
  readable: string;
  referenceRange: string;
  interpretation: Interpretation | null;
  /** The clinical date, or null if the resource has none. */
  date: ClinicalDate | null;
  /** When the ledger recorded it. */
  recorded: ClinicalDate;
  /** `date`, or else `recorded`, in milliseconds. */
  sortMs: number;
  status: Status | null;
  /** True if the record was entered in error. A page must strike it through or omit it. */
  voided: boolean;
  /** True if the record says that something is not so: refuted, not done, not taken, or "do not give". */
  negated: boolean;
  /** The most severe comes first. They include abnormal components and panel members. */
  warnings: Warning[];
  facts: Fact[];
  results: ResultRow[];
  attachments: Attachment[];
  /** The record ID of its encounter, or "". */
  encounterId: string;
  /** True if another entry shows this one: a panel member, a referenced Medication, or a document's Binary. */
  nested: boolean;
  /** The FHIR paths of the elements that this description does not show. */
  omitted: string[];
  /** A sentence that names `omitted`, or "". A page shows it with the facts, next to the source. */
  omittedText: string;
  /** True if the meaning may differ from the description. The entry then has a warning, and a page must offer the source. */
  incomplete: boolean;
  /** Its texts and codes, in lower case and without accents. */
  searchText: string;
}

/** One medication, allergy, problem or vaccine, merged from all records about it. */
export interface ListItem<R extends ChartRecord = ChartRecord> {
  /** Stable while records are added, and unique within its list. */
  key: string;
  title: string;
  /** The dosage, the reactions with the worst first, or the number of doses. */
  value: string;
  /** The date of `entry`, or else when it was recorded. */
  date: ClinicalDate;
  /** The source of `entry`. */
  source: string;
  /** The sources of all `entries`. */
  sources: string[];
  /** They include contradictions, and later orders not to give a medication. */
  warnings: Warning[];
  /** The record that the line shows. */
  entry: Entry<R>;
  /** All records about it, newest first. */
  entries: Entry<R>[];
  /** Who last decided about a medication, when and why. */
  note?: string;
  /** Current and past medications have this. */
  medication?: MedicationState<R>;
  /** True for a current medication that only unconfirmed records list. A prescriber can stop it. */
  isOnlyUnconfirmed?: boolean;
  /** True for a past line that says that the patient did not have something, such as a refuted diagnosis. */
  isDenial?: boolean;
}

export type DecisionKind = "stop" | "pause" | "resume" | "change" | "confirm";

export interface MedicationState<R extends ChartRecord = ChartRecord> {
  /** The records that a new decision cites. */
  basis: Entry<R>[];
  /** The current records whose names and dosages the line shows. */
  shown: Entry<R>[];
  isPaused: boolean;
  /** True if only the patient says that she takes it. */
  isReported: boolean;
  isDispenseOnly: boolean;
  /** A record that says that the medication has ended, but does not end it. */
  denial?: Entry<R>;
  /** The newest decision of a prescriber, unless a later order has taken over. */
  decision?: { kind: DecisionKind; entry: Entry<R> };
}

export interface ReconciledList<R extends ChartRecord = ChartRecord> {
  /** The most important comes first. */
  current: ListItem<R>[];
  /** Statements of absence, which a page shows after `current`: "No known allergy", "do not give", "not given". */
  negated: ListItem<R>[];
  /** Ended, resolved and refuted items. Records that were entered in error are in no list. */
  past: ListItem<R>[];
  /** Unconfirmed records, one per item. They never change the other three lists. */
  unconfirmed: ListItem<R>[];
  /** One sentence for each contradiction in the list. */
  contradictions: string[];
  /** A sentence that says who last reviewed the list, and when. */
  review?: string;
}

export interface Banner<R extends ChartRecord = ChartRecord> {
  /** The current official or usual name. It is empty if the chart has no Patient resource. */
  name: string;
  /** The same name as a banner shows it, "HALVORSEN, Margit", or `name` if its parts are not recorded. */
  listedName: string;
  /** Other names, with their use: "Layla Oldname (maiden name)". */
  otherNames: string[];
  birthDate: ClinicalDate | null;
  /** "54 years" or "3 months". It is empty if the patient has died. */
  age: string;
  sex: string;
  identifiers: PatientIdentifier[];
  /** "died 30 November 2026", "deceased" or "". */
  deceased: string;
  /** Disagreements between the sources, such as two dates of birth. */
  warnings: Warning[];
  /** Active flags, such as "Do not resuscitate". Check `entry.confirmed`. */
  flags: ListItem<R>[];
  /** Implants and other devices in use. Check `entry.confirmed`. */
  devices: ListItem<R>[];
}

export interface SeriesPoint {
  recordId: string;
  /** The record of the diastolic value, if a blood pressure was recorded as two observations. */
  pairedRecordId?: string;
  source: string;
  confirmed: boolean;
  date: ClinicalDate;
  /** The value in the unit of the series. It is null if it cannot be plotted, such as "> 50" or "positive". */
  value: number | null;
  /** The value and unit as recorded. */
  text: string;
  /** `text` with a readable precision, for lists. */
  readable: string;
  referenceRange: string;
  /** In a flowsheet, the number in the unit of its row, and whether it was recorded in another unit. */
  amount?: string;
  isConverted?: boolean;
  /** In a flowsheet, true if `date` says only when the value was stored. */
  isUndated?: boolean;
  isCancelled?: boolean;
  /** The limits of the reference range, in the unit of the series. */
  low: number | null;
  high: number | null;
  interpretation: Interpretation | null;
  warnings: Warning[];
}

/** All results of one test in convertible units, without those that were entered in error. */
export interface Series {
  key: string;
  title: string;
  /** The unit of the newest value. */
  unit: string;
  category: "results" | "vitals";
  /** Series with the same group belong in one plot, such as systolic and diastolic pressure. */
  group: string;
  groupTitle: string;
  /** Oldest first. There is at least one. */
  points: SeriesPoint[];
  /** True if at least two points have a value and a full date. */
  plottable: boolean;
}

/** A row of a table of results. Blood pressure is one row with two series. */
export interface Test extends Pick<Series, "key" | "title" | "category" | "unit"> {
  /** Oldest first. There is at least one. */
  points: SeriesPoint[];
  /** The series that its plot shows. */
  plots: Series[];
}

/** A described chart. Each property is computed on first use. If the records or the language change, build a new chart. */
export interface Chart<R extends ChartRecord = ChartRecord> {
  /** Every record, newest first. */
  readonly entries: Entry<R>[];
  readonly banner: Banner<R>;
  readonly medications: ReconciledList<R>;
  readonly allergies: ReconciledList<R>;
  readonly problems: ReconciledList<R>;
  readonly immunizations: ReconciledList<R>;
  /** Appointments that are still to come, soonest first. */
  readonly upcoming: Entry<R>[];
  /** Weight, blood pressure and glucose come first, then the others by their newest result. */
  readonly series: Series[];
  /** The same results with one row for each test. */
  readonly tests: Test[];
  /** Like `tests`, but values share a row only if their test is the same and their units convert exactly. */
  readonly flowsheet: Test[];
  entry(recordId: string): Entry<R> | undefined;
  /** Returns the entries of a category, newest first, including nested ones. */
  category(category: Category): Entry<R>[];
  /** Returns the entries of the matching records, newest first. Unlike `entries`, it describes no others. */
  entriesWhere(matches: (record: R) => boolean): Entry<R>[];
  /** Returns the entries that contain every word of the query, newest first. */
  search(query: string): Entry<R>[];
  categoryLabel(category: Category): string;
}
