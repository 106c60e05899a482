// Names the sensitivity of a record.

import { listed, t } from "../parts/language.js";
import type { SourceRecord } from "./source.ts";
import "./texts.ts";

/** Returns "Restricted", "Sensitive: HIV and mental health", or "" for a general record. */
export function categoryLabel({ categories }: Pick<SourceRecord, "categories">): string {
  // Only the patient's wallet knows the topic of a compartment.
  if (categories.includes("sensitive")) return t("category.undisclosed");
  const topics = categories.filter((category) => category !== "restricted").map((category) => t(`category.${category}`));
  if (topics.length > 0) return t("category.sensitive", { topics: listed(topics) });
  return categories.length > 0 ? t("category.restricted") : "";
}
