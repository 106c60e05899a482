// The care team's pages: the inbox and health tips.

import type { Listed } from "consilium-web/portal/areas.js";
import { permitted } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/de.ts";
import en from "./texts/en.ts";
import staffDe from "./texts/staff-de.ts";
import staffEn from "./texts/staff-en.ts";

export const texts = { en: { ...en, ...staffEn }, de: { ...de, ...staffDe } };

export const pages: Listed[] = [
  { name: "inbox", group: "messages", element: "cs-inbox", load: () => import("./staff/inbox-page.ts"), isFor: permitted("messages.answer") },
  { name: "send-tips", group: "messages", element: "cs-send-tips", load: () => import("./staff/tips-page.ts"), isFor: permitted("messages.tips") },
];
