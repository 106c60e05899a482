// The pages of the operator's console and of the auditor's workspace. This file loads at every staff login.

import type { Listed } from "../areas.js";
import { addTexts } from "../parts/language.js";
import { permitted } from "../parts/permissions.ts";
import { isReviewer } from "../review/api.ts";
import de from "./texts/menu-de.ts";
import en from "./texts/menu-en.ts";

addTexts({ en, de });

const operating = { application: "console", group: "console", isFor: permitted("console.read") };
const auditing = { application: "audit", group: "audit", isFor: permitted("audit.read") };

export const pages: Listed[] = [
  { ...operating, name: "votes", element: "cs-votes", load: () => import("./votes.ts") },
  { ...operating, name: "explorer", element: "cs-explorer", load: () => import("./explorer.ts") },
  { ...operating, name: "monitor", element: "cs-monitor", load: () => import("./monitor.ts") },
  { ...operating, name: "queue", element: "cs-queue", load: () => import("../review/page.ts"), isFor: async (_, shift) => Boolean(shift && (await isReviewer(shift.fhir))) },
  { ...operating, name: "matches", element: "cs-matches", load: () => import("../exchange/matches-page.ts"), isFor: permitted("console.review") },
  { ...operating, name: "shares", element: "cs-shares", load: () => import("../exchange/shares-page.ts") },
  { ...operating, name: "staff", element: "cs-staff", load: () => import("./staff.ts"), isFor: permitted("console.staff") },
  // Any role that may merge can follow a link to `merge`. Only reception and reviewers also get the menu entry.
  { name: "merge", element: "cs-merge", load: () => import("../merges/page.ts"), isHidden: true },
  { application: "console", name: "merges", element: "cs-merge", load: () => import("../merges/page.ts"), isFor: permitted("recovery.enrol", "console.review") },
  { ...auditing, name: "flags", element: "cs-flags", load: () => import("../audit/flags.ts") },
  { ...auditing, name: "disclosures", element: "cs-disclosures", load: () => import("../audit/disclosures.ts") },
  { ...auditing, name: "emergencies", element: "cs-emergencies", load: () => import("../audit/emergencies.ts") },
];
