// The pages of those who work at an institution.

import { isLicensed, treatsPatients } from "../parts/permissions.ts";
import { pages as consolePages } from "../console/index.ts";
import { staffPage as lettersPage } from "../letters/index.ts";
import { staffPage as referralsPage } from "../referrals/index.ts";
import de from "./texts/de.js";
import en from "./texts/en.js";

export const texts = { en, de };

/** For a page whose path begins with a patient's id. @param {import("../shift/shift.js").Shift} shift @param {string[]} path */
const replacement = async (shift, path) => (await import("./unknown-patient.ts")).replacementForUnknownPatient(shift, path);

/** @type {import("../areas.js").Listed[]} */
export const pages = [
  { name: "patients", element: "cs-patients", load: () => import("./patients.js") },
  { name: "work-inbox", element: "cs-work-inbox", load: () => import("../inbox/page.ts") },
  { name: "chart", element: "cs-chart", load: () => import("../chart/clinician-page.ts"), group: "patients", isHidden: true, replacement },
  referralsPage,
  lettersPage,
  { name: "handover", element: "cs-handover", load: () => import("./handover.js") },
  { name: "deaths", element: "cs-deaths", load: () => import("../family/deaths-page.ts"), isFor: (_, shift) => isLicensed(shift), replacement },
  { name: "overdue", element: "cs-overdue", load: () => import("../overdue/page.ts"), group: "patients", isHidden: true },
  { name: "plans", element: "cs-plans", load: () => import("../care-plans/worklist-page.ts"), group: "patients", isHidden: true },
  { name: "teams", element: "cs-teams", load: () => import("../inbox/teams-page.ts"), group: "work-inbox", isHidden: true, isFor: (_, shift) => treatsPatients(shift) },
  { name: "note", element: "cs-note", load: () => import("./note.js"), group: "patients", isHidden: true, replacement },
  { name: "glass", element: "cs-glass", load: () => import("./glass.js"), group: "patients", isHidden: true, replacement },
  { name: "correct", element: "cs-record-editor", load: () => import("../corrections/record-editor.ts"), group: "patients", isHidden: true, replacement },
  { name: "move", element: "cs-record-mover", load: () => import("../corrections/record-mover.ts"), group: "patients", isHidden: true, replacement },
  ...consolePages,
];
