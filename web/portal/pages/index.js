// A patient's own pages (areas.js). Who speaks for a child or a parent chooses whose records a page is about, unless it
// `isOwn`: about who is logged in, and nobody else. Their words are those of the shell.

/** @type {import("../areas.js").Listed[]} */
export const pages = [
  { name: "home", element: "cs-home", load: () => import("../chart/patient-pages.ts") },
  { name: "records", group: "records", element: "cs-records", load: () => import("../chart/patient-pages.ts") },
  { name: "uploads", group: "records", element: "cs-uploads", load: () => import("../uploads/page.ts") },
  { name: "corrections", group: "records", element: "cs-corrections", load: () => import("../corrections/page.ts") },
  { name: "medicines", group: "medicines", element: "cs-medications", load: () => import("../chart/patient-pages.ts") },
  { name: "sharing", group: "privacy", element: "cs-sharing", load: () => import("./sharing.js") },
  { name: "family", group: "privacy", element: "cs-family", load: () => import("../family/page.ts") },
  { name: "links", group: "privacy", element: "cs-links", load: () => import("./links.js") },
  { name: "apps", group: "privacy", element: "cs-apps", load: () => import("../apps/page.ts"), isOwn: true },
  { name: "filing", group: "privacy", element: "cs-filing", load: () => import("../filing/page.ts"), isOwn: true },
  { name: "access", group: "privacy", element: "cs-access", load: () => import("./access.js") },
  { name: "notices", group: "privacy", element: "cs-notices", load: () => import("./notices.js") },
  { name: "wallet", group: "settings", element: "cs-wallet", load: () => import("./wallet.js"), isOwn: true },
  { name: "device", group: "settings", element: "cs-add-device", load: () => import("../account/device-page.ts"), isOwn: true },
  { name: "recovery", group: "settings", element: "cs-recovery", load: () => import("../account/recovery-page.ts") },
  { name: "guardian", element: "cs-appoint-guardian", load: () => import("../account/guardian-page.ts"), isOwn: true, isHidden: true },
  { name: "notifications", group: "settings", element: "cs-notifications", load: () => import("../notifications/page.ts"), isOwn: true },
  { name: "offline", group: "settings", element: "cs-offline", load: () => import("../offline/page.ts") },
  { name: "download", group: "settings", element: "cs-download", load: () => import("../chart/download-page.ts") },
  { name: "executor", group: "settings", element: "cs-executor", load: () => import("../family/executor-page.ts"), isOwn: true },
  { name: "erase", group: "settings", element: "cs-erase", load: () => import("./erase.js") },
];
