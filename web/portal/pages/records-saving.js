// Hands the reader a file. Its extension follows from its media type, and never from a record's title.

const ENDINGS = { "application/fhir+json": "json", "application/json": "json", "application/pdf": "pdf", "text/html": "html", "text/plain": "txt",
  "application/dicom": "dcm", "image/jpeg": "jpg", "image/png": "png", "application/xml": "xml", "text/xml": "xml",
  "application/rtf": "rtf", "text/rtf": "rtf", "image/gif": "gif", "image/webp": "webp", "image/tiff": "tif", "text/csv": "csv",
  "application/msword": "doc", "application/vnd.openxmlformats-officedocument.wordprocessingml.document": "docx",
  "application/vnd.consilium.erasure": "erasure", "application/zip": "zip", "application/smart-health-card": "smart-health-card" };

/** @param {string} name without its ending @param {string} media its media type */
export const fileName = (name, media) =>
  `${name.replace(/[^\p{L}\p{N}_ -]/gu, "").trim().slice(0, 100) || "document"}.${ENDINGS[media.split(";")[0].trim()] ?? "bin"}`;

/** @param {Blob | Uint8Array | string} content @param {string} media its media type @param {string} name without its ending */
export function save(content, media, name) {
  // The type of the address is neutral: a browser saves it, and never shows it as a page of this site.
  const url = URL.createObjectURL(new Blob([/** @type {BlobPart} */ (content)], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href: url, download: fileName(name, media) }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
