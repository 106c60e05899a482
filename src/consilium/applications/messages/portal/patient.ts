// The patient's pages: messages and health tips.

import type { Listed } from "consilium-web/portal/areas.js";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

export const texts = { en, de };

export const pages: Listed[] = [
  { name: "messages", group: "messages", element: "cs-messages", load: () => import("./patient/messages-page.ts"), shortcuts: ["messages/refill"] },
  { name: "tips", group: "messages", element: "cs-tips", load: () => import("./patient/tips-page.ts") },
];
