// The pages of clinicians.

import { isClinician, permitted } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/de.js";
import en from "./texts/en.js";

export const texts = { en, de };

/** @type {import("consilium-web/portal/areas.js").Listed[]} */
export const pages = [
  { name: "appointments", element: "cs-appointments", load: () => import("./appointments.ts"), section: "clinical",
    isFor: async (session, shift) => (await permitted("visit.book")(session, shift)) || isClinician(session, shift) },
  { name: "hours", element: "cs-hours", load: () => import("./hours.js"), section: "clinical", isFor: isClinician },
];
