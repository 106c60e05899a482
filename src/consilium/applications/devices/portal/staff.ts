// The monitoring nurse's pages.

import type { Listed } from "consilium-web/portal/areas.js";
import { permitted } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/staff-de.ts";
import en from "./texts/staff-en.ts";

const nurse = { group: "monitoring", isFor: permitted("devices.monitor") };

export const texts = { en, de };
export const pages: Listed[] = [
  { ...nurse, name: "alerts", element: "cs-device-alerts", load: () => import("./alerts.ts") },
  { ...nurse, name: "devices", element: "cs-home-devices", load: () => import("./devices.ts") },
];
