// The trial coordinator's pages.

import type { Listed } from "consilium-web/portal/areas.js";
import { permitted } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/coordinator-de.ts";
import en from "./texts/coordinator-en.ts";

const coordinator = { group: "coordination", isFor: permitted("trials.read") };

export const texts = { en, de };
export const pages: Listed[] = [
  { ...coordinator, name: "participants", element: "cs-participants", load: () => import("./participants.ts") },
  { ...coordinator, name: "recruitment", element: "cs-recruitment", load: () => import("./recruitment.ts") },
];
