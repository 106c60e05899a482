// Describes a chart's allergies for a pharmacist, with one line for each.

import type { ListItem, ReconciledList } from "consilium-web/clinical/index.ts";
import { t } from "consilium-web/portal/parts/language.js";

const describe = ({ title, value, warnings }: ListItem): string => [title, value, ...warnings.map((warning) => warning.text)].filter(Boolean).join(" · ");

/** Lists the current, diagnosed and unconfirmed allergies. A statement such as "No known allergy" appears only if there are none. */
export function allergyLines({ current, unconfirmed, negated }: ReconciledList, diagnoses: string[]): string[] {
  const lines = [...current.map(describe), ...diagnoses, ...unconfirmed.map((item) => t("fill.allergies.unconfirmed", { allergy: describe(item) }))];
  return lines.length ? lines : negated.map(describe);
}
