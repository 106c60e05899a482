// The pages of clinicians.

import { isClinician } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/de.js";
import en from "./texts/en.js";

export const texts = { en, de };

/** @type {import("consilium-web/portal/areas.js").Listed[]} */
export const pages = [
  { name: "appointments", element: "cs-appointments", load: () => import("./appointments.js"), section: "clinical", isFor: isClinician },
  { name: "hours", element: "cs-hours", load: () => import("./hours.js"), section: "clinical", isFor: isClinician },
];
