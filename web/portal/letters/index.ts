// The entries of the pages about withheld letters, with the few texts that are needed before a page loads.

import type { Listed } from "../areas.js";
import { addTexts } from "../parts/language.js";
import de from "./texts/menu-de.ts";
import en from "./texts/menu-en.ts";

addTexts({ en, de });

export const staffPage: Listed = { name: "letters", group: "work-inbox", element: "cs-withheld-letter", load: () => import("./page.ts"), isHidden: true };
export const patientPage: Listed = {
  name: "my-letters", group: "sharing", element: "cs-my-letters", load: () => import("./patient-page.ts"), isOwn: true, isSecondary: true,
};
