// The work pages for goods-in and the pharmacy shelf.

import type { Listed } from "consilium-web/portal/areas.js";
import { permitted } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/staff-de.ts";
import en from "./texts/staff-en.ts";

export const texts = { en, de };

export const pages: Listed[] = [
  { name: "deliveries", group: "stock", element: "cs-deliveries", load: () => import("./deliveries.ts"), isFor: permitted("supply.receive") },
  { name: "shelf", group: "stock", element: "cs-shelf", load: () => import("./shelf.ts"), isFor: permitted("supply.stock") },
  { name: "recalls", group: "stock", element: "cs-recalls", load: () => import("./recalls.ts"), isFor: permitted("supply.stock") },
];
