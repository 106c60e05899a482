// The work pages of a receptionist.

import type { Listed } from "consilium-web/portal/areas.js";
import { permitted } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

export const texts = { en, de };

export const pages: Listed[] = [
  { name: "reception", group: "reception", element: "cs-reception", load: () => import("./reception.ts"), isFor: permitted("recovery.enrol") },
  { name: "duplicate-patients", group: "reception", element: "cs-duplicate-patients", load: () => import("./duplicates.ts"), isFor: permitted("recovery.enrol") },
  { name: "recoveries", group: "reception", element: "cs-recoveries", load: () => import("./recoveries.ts"), isFor: permitted("recovery.recover") },
  { name: "linked-claims", group: "reception", element: "cs-linked-claims", load: () => import("./linked-claims.ts"), isFor: permitted("recovery.recover") },
  { name: "countersign", group: "reception", element: "cs-countersign", load: () => import("./countersign.ts"), isFor: permitted("recovery.appoint") },
];
