// Keyboard-wedge scanners type a code's characters and then press Enter. A GS1 code also contains the group separator
// (ASCII 29), which ends a field of variable length and which a text input would drop.

const GROUP_SEPARATOR = "\u001D";
/** The visible symbol that stands for the group separator in an input. */
const SEPARATOR_SYMBOL = "␝";

/** Scanners send the separator as Ctrl+], as the control character, or as F8. AltGr, which types "]" on many layouts, also sets `ctrlKey`. */
const isGroupSeparator = (event: KeyboardEvent): boolean =>
  event.key === GROUP_SEPARATOR || event.key === "F8" || (event.ctrlKey && !event.altKey && (event.key === "]" || event.code === "BracketRight"));

/** Handles `keydown` on a text input, and inserts the group separator if the scanner sent one. */
export function keepGroupSeparator(event: KeyboardEvent): void {
  if (!isGroupSeparator(event)) return;
  event.preventDefault();
  const input = event.target as HTMLInputElement;
  input.setRangeText(SEPARATOR_SYMBOL, input.selectionStart ?? input.value.length, input.selectionEnd ?? input.value.length, "end");
}

/** Converts an input's text to the scanned code. */
export const fromScanner = (text: string): string => text.replaceAll(SEPARATOR_SYMBOL, GROUP_SEPARATOR);

/** Converts a scanned code to text that can be displayed. */
export const visibleCode = (code: string): string => code.replaceAll(GROUP_SEPARATOR, SEPARATOR_SYMBOL);
