// Recognises the HL7 v2 message or C-CDA file that an import stores next to the records that it has made from it.

export const ORIGINAL_TITLE = "The original of records that were made from it";

export const isOriginal = ({ resourceType, content }: Record<string, unknown>): boolean =>
  resourceType === "DocumentReference" && Array.isArray(content)
  && content.some((part: { attachment?: { title?: string } } | null) => part?.attachment?.title === ORIGINAL_TITLE);
