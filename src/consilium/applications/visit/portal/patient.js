// A patient's pages.

import de from "./texts/de.js";
import en from "./texts/en.js";

export const texts = { en, de };

/** @type {import("consilium-web/portal/areas.js").Listed[]} */
export const pages = [
  { name: "visits", element: "cs-visits", load: () => import("./visits.js") },
  { name: "booking", element: "cs-booking", load: () => import("./booking.js"), isHidden: true },
  { name: "visit", element: "cs-visit-page", load: () => import("./visit.js"), isHidden: true },
];
