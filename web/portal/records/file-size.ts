// Writes a file's size in the reader's language.

import type { Entry } from "../../clinical/index.ts";
import { fileFacts } from "../../clinical/stored-files.ts";
import type { SourceRecord } from "./source.ts";

const UNITS = ["kilobyte", "megabyte", "gigabyte"];

export function sizeText(bytes: number): string {
  const step = bytes >= 1e9 ? 2 : bytes >= 1e6 ? 1 : 0;
  const format = new Intl.NumberFormat(document.documentElement.lang || undefined, { style: "unit", unit: UNITS[step], maximumFractionDigits: step ? 1 : 0 });
  return format.format(Math.max(1, bytes / 1000 ** (step + 1)));
}

/** Returns the size of an entry's files, followed by a separator. A short note that is inline gets none. */
export function fileSummary({ attachments, record }: Entry<SourceRecord>): string {
  const sizes = attachments.map(({ size, data = "", contentType }) => size ?? (contentType.startsWith("text/") ? 0 : data.length * 3 / 4));
  const bytes = sizes.reduce((sum, size) => sum + size, 0) || fileFacts(record.resource).size;
  return bytes ? `${sizeText(bytes)} · ` : "";
}
