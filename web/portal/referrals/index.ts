// The referral pages' entries in the menus, with the few texts that are needed before a page loads.

import type { Listed } from "../areas.js";
import { addTexts } from "../parts/language.js";
import { treatsPatients } from "../parts/permissions.ts";
import de from "./texts/menu-de.ts";
import en from "./texts/menu-en.ts";

addTexts({ en, de });

export const staffPage: Listed = {
  name: "referrals", element: "cs-referrals", load: () => import("./page.ts"), isFor: async (_, shift) => !shift || treatsPatients(shift),
};
export const patientPage: Listed = { name: "my-referrals", group: "records", element: "cs-my-referrals", load: () => import("./patient-page.ts"), isSecondary: true };
