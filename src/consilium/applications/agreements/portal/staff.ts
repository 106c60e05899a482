// The work page for an institution's agreements.

import type { Listed } from "consilium-web/portal/areas.js";
import { permitted } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

export const texts = { en, de };

export const pages: Listed[] = [
  { name: "agreements", group: "agreements", element: "cs-agreements", load: () => import("./agreements.ts"), isFor: permitted("agreements.read") },
  { name: "propose-agreement", group: "agreements", element: "cs-propose-agreement", load: () => import("./propose.ts"), isFor: permitted("agreements.sign") },
];
