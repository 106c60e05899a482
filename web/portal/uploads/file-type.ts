// Checks a file's size, and judges its type by its content. Its name and its declared type do not count.

import { InputError } from "../parts/submission.ts";
import { t } from "./texts.ts";

const HEAD_BYTES = 1024;
/** None of these formats runs scripts in the portal's viewer. SVG and HTML are left out on purpose. */
const SIGNATURES: [offset: number, signature: string, mediaType: string][] = [
  [0, "\xff\xd8\xff", "image/jpeg"], [0, "\x89PNG\r\n\x1a\n", "image/png"], [0, "GIF87a", "image/gif"], [0, "GIF89a", "image/gif"], [8, "WEBPVP8", "image/webp"],
];

/** Returns the media type of a PDF or a photo. Throws an `InputError` for the form field `field` if the file is anything else. */
export async function checkFile(file: Blob, bytesMax: number, field = "file"): Promise<string> {
  if (file.size > bytesMax) throw new InputError(t("uploads.tooLarge", { megabytes: Math.floor(bytesMax / 1e5) / 10 }), field);
  const head = String.fromCharCode(...new Uint8Array(await file.slice(0, HEAD_BYTES).arrayBuffer()));
  // Some programs write a byte order mark or blank lines before a PDF's header.
  if (/^(\xef\xbb\xbf)?\s*%PDF-\d/.test(head)) return "application/pdf";
  const mediaType = SIGNATURES.find(([offset, signature]) => head.startsWith(signature, offset))?.[2];
  if (mediaType) return mediaType;
  throw new InputError(t(/^ftyp(hei[cx]|mif1)/.test(head.slice(4)) ? "uploads.heic" : "uploads.unsupported"), field);
}
