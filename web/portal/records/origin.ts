// Reads the extension in which the FHIR endpoint says where a resource came from.

const ORIGIN = "urn:consilium:origin";

export interface Extension {
  url: string;
  extension?: Extension[];
  valueString?: string;
  valueIdentifier?: { value?: string };
}

/** Returns the IDs of a resource's record and author. Both are empty for the Patient that the endpoint invents if the chart has none. */
export function originOf(resource: { meta?: { extension?: Extension[] } }): { recordId: string; author: string } {
  const parts = resource.meta?.extension?.find(({ url }) => url === ORIGIN)?.extension ?? [];
  return {
    recordId: parts.find(({ url }) => url === "record")?.valueString ?? "",
    author: parts.find(({ url }) => url === "author")?.valueIdentifier?.value ?? "",
  };
}
