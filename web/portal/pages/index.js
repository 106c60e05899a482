// A patient's own pages (areas.js). Who speaks for a child or a parent chooses whose records a page is about, unless it
// `isOwn`: about who is logged in, and nobody else. Their words are those of the shell.

/** @type {import("../areas.js").Listed[]} */
export const pages = [
  { name: "home", element: "cs-home", load: () => import("../chart/patient-pages.ts") },
  { name: "records", element: "cs-records", load: () => import("../chart/patient-pages.ts") },
  { name: "medicines", group: "medicines", element: "cs-medications", load: () => import("../chart/patient-pages.ts") },
  { name: "sharing", group: "privacy", element: "cs-sharing", load: () => import("./sharing.js") },
  { name: "links", group: "privacy", element: "cs-links", load: () => import("./links.js"), isOwn: true },
  { name: "apps", group: "privacy", element: "cs-apps", load: () => import("../apps/page.ts"), isOwn: true },
  { name: "access", group: "privacy", element: "cs-access", load: () => import("./access.js") },
  { name: "notices", group: "privacy", element: "cs-notices", load: () => import("./notices.js") },
  { name: "wallet", group: "settings", element: "cs-wallet", load: () => import("./wallet.js"), isOwn: true },
  { name: "download", group: "settings", element: "cs-download", load: () => import("../chart/download-page.ts") },
  { name: "erase", group: "settings", element: "cs-erase", load: () => import("./erase.js") },
];
