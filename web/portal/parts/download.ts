// Saves data as a file in the user's download folder.

/** The browser needs the object URL until it has started the download. */
const URL_LIFETIME_MS = 60_000;

export function download(name: string, content: Blob): void {
  const href = URL.createObjectURL(content);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_LIFETIME_MS);
}
