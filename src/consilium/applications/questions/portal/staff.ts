// The pages of federated queries. Their menu groups also hold the pages of research datasets.

import type { Listed } from "consilium-web/portal/areas.js";
import { permitted } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

const steward = { group: "stewardship", isFor: permitted("questions.answer") };
const researcher = { group: "research", isFor: permitted("questions.ask") };

export const texts = { en, de };
export const pages: Listed[] = [
  { name: "inquiries", element: "cs-inquiries", load: () => import("./inquiries.ts"), ...steward },
  { name: "analyses", element: "cs-analyses", load: () => import("./analyses.ts"), ...steward },
  { name: "cohorts", element: "cs-cohorts", load: () => import("./cohorts.ts"), ...steward },
  { name: "questions", element: "cs-questions", load: () => import("./questions.ts"), ...researcher },
  { name: "models", element: "cs-models", load: () => import("./models.ts"), ...researcher },
  { name: "studies", element: "cs-studies", load: () => import("./studies.ts"), ...researcher },
];
