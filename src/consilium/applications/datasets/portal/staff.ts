// The pages of research datasets. Their menu groups also hold the pages of federated queries.

import type { Listed } from "consilium-web/portal/areas.js";
import { permitted } from "consilium-web/portal/parts/permissions.ts";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

const steward = { group: "stewardship", isFor: permitted("datasets.provide") };
const researcher = { group: "research", isFor: permitted("datasets.request") };

export const texts = { en, de };
export const pages: Listed[] = [
  { name: "licences", element: "cs-licences", load: () => import("./licences.ts"), ...steward },
  { name: "offers", element: "cs-offers", load: () => import("./offers.ts"), ...steward },
  { name: "datasets", element: "cs-datasets", load: () => import("./datasets.ts"), ...researcher },
  { name: "catalogue", element: "cs-catalogue", load: () => import("./catalogue.ts"), ...researcher },
];
