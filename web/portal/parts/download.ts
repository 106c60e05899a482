// Saves data as a file in the user's download folder.

/** The browser needs the object URL until it has started the download. */
const URL_LIFETIME_MS = 60_000;

export function download(name: string, content: Blob): void {
  const href = URL.createObjectURL(content);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_LIFETIME_MS);
}

type SaveDialog = (options: { suggestedName: string }) => Promise<FileSystemFileHandle>;

/** Saves a response of any size. If the browser has a save dialog, the content goes straight to the disk. Call it on a click. */
export async function downloadStream(name: string, respond: () => Promise<Response>): Promise<void> {
  const { showSaveFilePicker } = globalThis as { showSaveFilePicker?: SaveDialog };
  const file = await showSaveFilePicker?.({ suggestedName: name }).catch((error: Error) => (error.name === "AbortError" ? "cancelled" as const : undefined));
  if (file === "cancelled") return;
  const response = await respond();
  if (file && response.body) await response.body.pipeTo(await file.createWritable());
  else download(name, await response.blob());
}
