// The vaccinator's pages.

import type { Listed } from "consilium-web/portal/areas.js";
import { permitted } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

export const texts = { en, de };

const group = "vaccinator";
export const pages: Listed[] = [
  { name: "doses", group, element: "cs-doses", load: () => import("./doses.ts"), isFor: permitted("vaccination.read") },
  { name: "vaccinate", group, element: "cs-vaccinate", load: () => import("./vaccinate.ts"), isFor: permitted("vaccination.record") },
  { name: "cardcheck", group, element: "cs-card-check", load: () => import("./card-check.ts"), isFor: permitted("vaccination.verify") },
];
