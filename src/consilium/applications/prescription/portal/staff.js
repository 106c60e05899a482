// The pages of those who prescribe and give medicines.

import { may } from "./acting.js";
import de from "./texts/de.js";
import en from "./texts/en.js";

export const texts = { en, de };

/** @type {import("consilium-web/portal/areas.js").Listed[]} */
export const pages = [
  { name: "fill", element: "cs-fill", load: () => import("./fill.js"), isFor: (session) => may(session, session.identity, "dispense") },
  { name: "prescribe", element: "cs-prescribe", load: () => import("./prescribe.js"), isFor: (session) => may(session, session.identity, "prescribe") },
];
