// The pages for whoever has a link, without a login: a clinic's own page leads to its hours, and the link of a booking to the visit.

import de from "./texts/de.js";
import en from "./texts/en.js";

export const texts = { en, de };

/** @type {import("consilium-web/portal/areas.js").Listed[]} */
export const pages = [
  { name: "book", element: "cs-booking", load: () => import("./booking.js"), isHidden: true },
  { name: "visit", element: "cs-visit-page", load: () => import("./visit.js"), isHidden: true },
];
