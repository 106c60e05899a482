// The pages of those who work at an institution.

import { isLicensed } from "../parts/permissions.ts";
import { pages as consolePages } from "../console/index.ts";
import de from "./texts/de.js";
import en from "./texts/en.js";

export const texts = { en, de };

/** @type {import("../areas.js").Listed[]} */
export const pages = [
  { name: "patients", element: "cs-patients", load: () => import("./patients.js") },
  { name: "chart", element: "cs-chart", load: () => import("../chart/clinician-page.ts"), isHidden: true },
  { name: "handover", element: "cs-handover", load: () => import("./handover.js") },
  { name: "deaths", element: "cs-deaths", load: () => import("../family/deaths-page.ts"), isFor: (_, shift) => isLicensed(shift) },
  { name: "overdue", element: "cs-overdue", load: () => import("../overdue/page.ts"), isHidden: true },
  { name: "note", element: "cs-note", load: () => import("./note.js"), isHidden: true },
  { name: "glass", element: "cs-glass", load: () => import("./glass.js"), isHidden: true },
  ...consolePages,
];
