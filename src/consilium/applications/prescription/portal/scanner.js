// A scanner is a keyboard that types a whole slip at once and presses Enter, whatever has the focus.

import { isPackCode } from "./packs.ts";

/** Keys of one scan come closer together. */
const PAUSE_MS = 250;
const CODE_CHARS_MIN = 28;

/**
 * What hears the keys of a page, before anything on it does: `read` is told what was scanned, and nobody else hears that Enter.
 * @param {(text: string) => void} read @returns {(event: KeyboardEvent) => void}
 */
export function scanned(read) {
  let typed = "";
  let lastMs = 0;
  return (event) => {
    if (event.timeStamp - lastMs > PAUSE_MS) typed = "";
    lastMs = event.timeStamp;
    if (typed && event.key === "/") event.stopPropagation(); // This key is part of the code, and must not open the search for a patient.
    if (event.key?.length === 1) typed += event.key;
    if (event.key !== "Enter") return;
    const text = typed;
    typed = "";
    if (text.length < CODE_CHARS_MIN) return;
    if (isPackCode(text) && /** @type {Element} */ (event.target).closest("cs-pack-list")) return;
    event.preventDefault();
    event.stopPropagation();
    const packs = /** @type {any} */ (document.querySelector("cs-pack-list"));
    if (packs && isPackCode(text)) {
      /** @type {HTMLInputElement} */ (event.target).form?.reset();
      return packs.take(text);
    }
    read(text);
  };
}
