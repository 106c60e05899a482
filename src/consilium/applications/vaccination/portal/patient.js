// A patient's pages.

import de from "./texts/de.js";
import en from "./texts/en.js";

export const texts = { en, de };

/** @type {import("consilium-web/portal/areas.js").Listed[]} */
export const pages = [
  { name: "vaccinations", element: "cs-vaccinations", load: () => import("./vaccinations.js") },
  { name: "healthcards", element: "cs-health-cards", load: () => import("./health-cards.ts") },
];
