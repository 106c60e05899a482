// Describes the entries of a SMART Health Card, one on each line.

import { describeResource } from "../../clinical/index.ts";
import { locale } from "../parts/language.js";
import type { HealthCard } from "./health-card.ts";

export const cardLines = (card: HealthCard): string[] => card.resources.map((resource) => {
  const { title, value, date, warnings } = describeResource(resource, { locale: locale(), audience: "patient" });
  return [title, value, date?.day, ...warnings.map((warning) => warning.text)].filter(Boolean).join(", ");
});
