// The portal's own pages for patients. navigation.ts arranges them together with the applications' pages.

import type { Listed } from "../areas.js";
import { patientPage as lettersPage } from "../letters/index.ts";
import { patientPage as referralsPage } from "../referrals/index.ts";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

export const texts = { en, de };
export { arrange } from "./navigation.ts";

const chartPages = () => import("../chart/patient-pages.ts");

export const pages: Listed[] = [
  { name: "home", element: "cs-home", load: () => import("./home-page.ts") },
  { name: "medicines", group: "medicines", element: "cs-medications", load: chartPages },
  { name: "records", group: "records", element: "cs-records", load: chartPages },
  { name: "vaccinations", group: "records", element: "cs-immunizations", load: chartPages },
  referralsPage,
  { name: "uploads", group: "records", element: "cs-uploads", load: () => import("../uploads/page.ts"), isSecondary: true },
  { name: "corrections", group: "records", element: "cs-corrections", load: () => import("../corrections/page.ts"), isSecondary: true },
  { name: "download", group: "records", element: "cs-download", load: () => import("../chart/download-page.ts") },
  { name: "sharing", group: "sharing", element: "cs-sharing", load: () => import("../pages/sharing.js") },
  { name: "access", group: "sharing", element: "cs-access", load: () => import("../pages/access.js") },
  { name: "family", group: "sharing", element: "cs-family", load: () => import("../family/page.ts") },
  { name: "links", group: "sharing", element: "cs-links", load: () => import("../pages/links.js"), isSecondary: true },
  lettersPage,
  { name: "notices", group: "sharing", element: "cs-notices", load: () => import("./notices-page.ts"), isSecondary: true },
  { name: "followers", group: "sharing", element: "cs-followers", load: () => import("../followers/page.ts"), isSecondary: true },
  { name: "apps", group: "sharing", element: "cs-apps", load: () => import("../apps/page.ts"), isOwn: true, isSecondary: true },
  { name: "filing", group: "sharing", element: "cs-filing", load: () => import("../filing/page.ts"), isOwn: true, isSecondary: true },
  { name: "merged", group: "sharing", element: "cs-merged", load: () => import("../merges/patient-page.ts"), isOwn: true, isSecondary: true },
  { name: "wallet", group: "settings", element: "cs-wallet", load: () => import("../pages/wallet.js"), isOwn: true },
  { name: "device", group: "settings", element: "cs-add-device", load: () => import("../account/device-page.ts"), isOwn: true },
  { name: "recovery", group: "settings", element: "cs-recovery", load: () => import("../account/recovery-page.ts") },
  { name: "guardian", element: "cs-appoint-guardian", load: () => import("../account/guardian-page.ts"), isOwn: true, isHidden: true },
  { name: "notifications", group: "settings", element: "cs-notifications", load: () => import("../notifications/page.ts"), isOwn: true },
  { name: "offline", group: "settings", element: "cs-offline", load: () => import("../offline/page.ts") },
  { name: "executor", group: "settings", element: "cs-executor", load: () => import("../family/executor-page.ts"), isOwn: true },
  { name: "erase", group: "settings", element: "cs-erase", load: () => import("../pages/erase.js") },
];
