// Decides whether a key press is a single-key shortcut. A user can turn these off, because speech input triggers them by accident.

const STORAGE_KEY = "consilium.shortcuts";

let areEnabled = true;
try {
  areEnabled = localStorage.getItem(STORAGE_KEY) !== "off";
} catch {
  // The browser stores nothing, so the default applies.
}

export const shortcutsAreEnabled = (): boolean => areEnabled;

export function enableShortcuts(isEnabled: boolean): void {
  areEnabled = isEnabled;
  try {
    localStorage.setItem(STORAGE_KEY, isEnabled ? "on" : "off");
  } catch {
    // The choice lasts until the page is closed.
  }
}

/** Shortcuts pause in fields and dialogs. */
export function isShortcut(event: KeyboardEvent, key: string): boolean {
  const isInField = event.target instanceof Element && event.target.closest("input, select, textarea, [contenteditable], dialog, wa-drawer");
  return areEnabled && event.key?.toLowerCase() === key && !isInField && !event.ctrlKey && !event.metaKey && !event.altKey;
}
