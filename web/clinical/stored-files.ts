// Reads and writes the extension with which a Binary describes a file (client/documents/listings.py).

import { type Json, object, objects, text } from "./elements.ts";

const FILE = "urn:consilium:file";

export interface FileFacts {
  /** Where the content is, or "" if it is inline. */
  source: string;
  size?: number;
  title: string;
}

export function fileFacts(binary: Json): FileFacts {
  const parts = objects(objects(object(binary._data).extension).find(({ url }) => url === FILE)?.extension);
  const values: Json = Object.assign({}, ...parts);
  return { source: text(values.valueUri), size: Number(values.valueDecimal) || undefined, title: text(values.valueString) };
}

/** Returns the value of a Binary's `_data`. */
export function fileElement({ source, size, title }: FileFacts): Json {
  const parts = [source && { url: "source", valueUri: source }, size && { url: "size", valueDecimal: size }, title && { url: "title", valueString: title }];
  return { extension: [{ url: FILE, extension: parts.filter(Boolean) }] };
}

/** Returns the size that an attachment states, or else that of its record. */
export const attachmentSize = (attachment: Json): number | undefined =>
  Number(attachment.size ?? objects(attachment.extension).find(({ url }) => url === "urn:consilium:record-size")?.valueDecimal) || undefined;
