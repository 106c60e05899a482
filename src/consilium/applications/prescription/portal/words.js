// What became of a prescription, in a sentence for whom it was written.

import { describeResource } from "consilium-web/clinical/index.ts";
import { has, locale, number, t } from "consilium-web/portal/parts/language.js";
import { name, sentence } from "consilium-web/portal/parts/sentence.js";

/** "20 tablets" @param {number} value @param {string} unit */
export function amount(value, unit) {
  if (has(`medicines.unit.${unit}`)) return t(`medicines.unit.${unit}`, { count: value });
  return unit === "1" ? number(value) : `${number(value)} ${unit}`.trim();
}

/** Returns a prescription's dosage, or a notice if it cannot be expressed completely. @param {unknown} dosageInstruction */
export const dosageText = (dosageInstruction) => describeResource({ resourceType: "MedicationRequest", dosageInstruction }, { locale: locale() }).value;

/** Whether it can still be fetched. @param {import("./finding.js").Found} found */
export const isOpen = ({ state, text, timeMs }) => ["issued", "claimed"].includes(state.state) && (!text || timeMs < text.limits.untilMs);

/**
 * @param {import("consilium-web/client/session.js").Session} session @param {import("./finding.js").Found} found
 * @param {import("./inbox.ts").Order} [order] the patient's current order at a pharmacy
 */
export function became(session, found, order) {
  const { state, text, timeMs } = found;
  const [clinic, pharmacy] = [state.clinic, state.pharmacy].map((who) => (who ? name(session, who) : ""));
  if (!["issued", "claimed"].includes(state.state)) return t(`medicines.${state.state}`);
  if (text && timeMs >= text.limits.untilMs) return t("medicines.over", { date: new Date(text.limits.untilMs - 1) });
  if (state.stopped) return sentence("medicines.stopped", { who: clinic });
  if (order) {
    const reason = order.state === "returned" && has(`medicines.reason.${order.reason}`) ? t(`medicines.reason.${order.reason}`) : "";
    return sentence(`medicines.order.${order.state}`, { who: name(session, order.pharmacy), reason });
  }
  if (pharmacy) return sentence("medicines.claimed", { who: pharmacy });
  if (text && timeMs < text.limits.fromMs) return t("medicines.later", { date: new Date(text.limits.fromMs) });
  return t("medicines.issued");
}

/** How much is left, and until when. @param {import("./finding.js").Found} found */
export function left(found) {
  const { text, amounts } = found;
  if (!text || !amounts) return "";
  const { unit, untilMs } = text.limits;
  const values = { left: amount(amounts.left, unit), total: amount(amounts.total, unit), date: new Date(untilMs - 1) };
  if (!isOpen(found)) return t("medicines.gave", { ...values, given: amount(amounts.given, unit) });
  return t(amounts.given ? "medicines.rest" : "medicines.whole", values);
}
