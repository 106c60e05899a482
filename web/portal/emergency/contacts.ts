// The people whom a clinician can call about a patient in an emergency.

interface Name { text?: string; given?: string[]; family?: string }
interface Concept { text?: string; coding?: { display?: string }[] }
interface Contact { name?: Name | Name[]; relationship?: Concept[]; telecom?: { system?: string; value?: string; use?: string }[]; period?: { end?: string } }
export interface ContactSource extends Contact { resourceType: string; active?: boolean; contact?: Contact[] }

/** Returns a line for each current contact in Patient and RelatedPerson resources, such as "Ion Dorvasel, Spouse, 555 0101". */
export function contactLines(resources: readonly ContactSource[], nowMs: number): string[] {
  const contacts = resources.flatMap((resource) =>
    resource.resourceType === "Patient" ? resource.contact ?? [] : resource.resourceType === "RelatedPerson" && resource.active !== false ? [resource] : []);
  return [...new Set(contacts.filter(({ period }) => !(Date.parse(period?.end ?? "") < nowMs)).map(describe).filter(Boolean))];
}

function describe({ name, relationship = [], telecom = [] }: Contact): string {
  const { text, given = [], family } = [name].flat()[0] ?? {};
  const fullName = text || [...given, family].filter(Boolean).join(" ");
  const numbers = telecom.filter(({ use, value }) => value && use !== "old").map(({ value }) => value);
  const relations = relationship.map((concept) => concept.text ?? concept.coding?.[0]?.display);
  return fullName || numbers.length ? [fullName, ...relations, ...numbers].filter(Boolean).join(", ") : "";
}
