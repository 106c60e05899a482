// Decides how a file is displayed, and decodes its text in the charset that it declares.

export type Format = "pdf" | "image" | "html" | "rtf" | "text" | "other";

/** The keys of the sentences that tell a reader how the display differs from the file (`document.notice.<key>`). */
export type Notice = "charset" | "remote" | "active" | "pictures" | "layout" | "damaged" | "partial";

const IMAGES = new Set(["image/png", "image/jpeg", "image/jpg", "image/gif", "image/webp", "image/bmp", "image/avif", "image/svg+xml"]);
const SIGNATURES: [string, string][] = [["%PDF-", "application/pdf"], ["{\\rtf", "application/rtf"], ["\x89PNG", "image/png"], ["\xff\xd8\xff", "image/jpeg"]];
const BYTE_ORDER_MARKS: [string, string][] = [["\xef\xbb\xbf", "utf-8"], ["\xff\xfe", "utf-16le"], ["\xfe\xff", "utf-16be"]];
/** HTML and XML declare their charset within this many bytes. */
const DECLARATION_BYTES_MAX = 4096;

const beginning = (bytes: Uint8Array): string => String.fromCharCode(...bytes.subarray(0, DECLARATION_BYTES_MAX));

/** Returns the media type without parameters. A file's signature overrides its declared type, which is often generic. */
export function mediaTypeOf(contentType: string, bytes: Uint8Array): string {
  const head = beginning(bytes);
  return SIGNATURES.find(([signature]) => head.startsWith(signature))?.[1] ?? contentType.split(";")[0].trim().toLowerCase();
}

export function formatOf(mediaType: string): Format {
  if (mediaType === "application/pdf") return "pdf";
  if (IMAGES.has(mediaType)) return "image";
  if (mediaType === "text/html" || mediaType === "application/xhtml+xml") return "html";
  if (mediaType === "application/rtf" || mediaType === "text/rtf") return "rtf";
  return mediaType.startsWith("text/") || /[/+](json|xml)$/.test(mediaType) ? "text" : "other";
}

/** Returns the byte order of UTF-16 without a mark. RFC 2781 prescribes big-endian, but Windows writes little-endian. */
function utf16Order(bytes: Uint8Array): string {
  const zeros = (parity: number) => bytes.subarray(0, DECLARATION_BYTES_MAX).filter((byte, at) => byte === 0 && at % 2 === parity).length;
  return zeros(1) > zeros(0) ? "utf-16le" : "utf-16be";
}

/**
 * Decodes text by its byte order mark, its content type, its own declaration, or else as UTF-8.
 *
 * `isGuessed` is true if the charset is unknown or the bytes do not fit it, so that characters may be wrong.
 */
export function decodeText(bytes: Uint8Array, contentType: string): { text: string; isGuessed: boolean } {
  const head = beginning(bytes);
  const inline = /html|xml/i.test(contentType) ? /<(?:meta[^>]*?charset|\?xml[^>]*?encoding)\s*=\s*["']?([\w.:-]+)/i.exec(head)?.[1] : undefined;
  const named = BYTE_ORDER_MARKS.find(([mark]) => head.startsWith(mark))?.[1] ?? /;\s*charset\s*=\s*"?([^";\s]+)/i.exec(contentType)?.[1] ?? inline;
  const declared = named?.toLowerCase() === "utf-16" ? utf16Order(bytes) : named;
  for (const charset of [declared ?? "utf-8", "utf-8"]) {
    try {
      return { text: new TextDecoder(charset, { fatal: true }).decode(bytes), isGuessed: charset !== (declared ?? "utf-8") };
    } catch {
      // The charset is unknown, or the bytes are invalid in it.
    }
  }
  try {
    return { text: new TextDecoder(declared ?? "windows-1252").decode(bytes), isGuessed: true };
  } catch {
    return { text: new TextDecoder("windows-1252").decode(bytes), isGuessed: true };
  }
}
