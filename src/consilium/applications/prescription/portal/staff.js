// The pages of those who prescribe and give medicines.

import { may } from "./acting.js";
import de from "./texts/de.js";
import en from "./texts/en.js";
import prescribingDe from "./texts/prescribing-de.ts";
import prescribingEn from "./texts/prescribing-en.ts";

export const texts = { en: { ...en, ...prescribingEn }, de: { ...de, ...prescribingDe } };

/** @type {import("consilium-web/portal/areas.js").Listed[]} */
export const pages = [
  { name: "fill", element: "cs-fill", load: () => import("./fill.js"), isFor: (session) => may(session, session.identity, "dispense") },
  { name: "prescribe", element: "cs-prescribe", load: () => import("./prescribing/page.ts"), isFor: (session) => may(session, session.identity, "prescribe") },
];
