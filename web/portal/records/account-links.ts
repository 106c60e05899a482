// Recognises the documents that link a patient's accounts. Home needs this before the chart's own code has loaded.

export const LINK_PREFIX_BYTES = 100;

/** A linked account's records are not in this chart (client/linking/document.py). */
export const isAccountLink = ({ isFhir, original }: { isFhir: boolean; original?: Uint8Array }): boolean =>
  !isFhir && /consilium-(account|provider)-link/.test(new TextDecoder().decode(original?.subarray(0, LINK_PREFIX_BYTES)));
