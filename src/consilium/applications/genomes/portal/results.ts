// Finds the genes of a patient's genomes, and their phenotypes, among the decrypted records of a chart.

import type { SourceRecord } from "consilium-web/portal/records/index.ts";

const REGION_URL = /^urn:consilium:genome:[0-9a-f]{32}:region:([\w.-]+)$/;

export interface Gene {
  name: string;
  /** The record with the gene's variants. */
  record: string;
  /** The phenotype in the panel's words. It is null if it is uncertain, and undefined if the panel calls none. */
  phenotype?: string | null;
}

interface Component {
  code?: { coding?: { code?: string }[] };
  valueCodeableConcept?: { text?: string };
}

/** Returns each gene of the confirmed genomes once, from the newest import that has it. */
export function genesIn(records: readonly SourceRecord[]): Gene[] {
  const confirmed = records.filter((one) => one.confirmed).toSorted((one, other) => one.recordedMs - other.recordedMs);
  const genes = new Map<string, Gene>();
  for (const record of confirmed) {
    const name = REGION_URL.exec(record.fullUrl ?? "")?.[1];
    if (name) genes.set(name, { name, record: record.recordId, phenotype: phenotypeOf(name, confirmed.filter((one) => one.bundleId === record.bundleId)) });
  }
  return [...genes.values()].toSorted((one, other) => one.name.localeCompare(other.name));
}

function phenotypeOf(gene: string, bundle: SourceRecord[]): Gene["phenotype"] {
  for (const { resource } of bundle) {
    const components: Component[] = Array.isArray(resource.component) ? resource.component : [];
    const find = (code: string): Component | undefined => components.find((one) => one?.code?.coding?.[0]?.code === code);
    const implication = find("therapeutic-implication");
    if (implication && find("48018-6")?.valueCodeableConcept?.text === gene) return implication.valueCodeableConcept?.text ?? null;
  }
  return undefined;
}
