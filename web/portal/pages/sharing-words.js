// Consents, rules and what a change does, in sentences. docs: sharing-rules.js has the facts that they tell.

import { has, listed, t } from "../parts/language.js";
import { purposeText } from "../parts/purposes.js";

/** Where a date is beyond every calendar, there is no end. */
const NEVER_MS = 8e14;

/**
 * "your general records and records about HIV". To a representative they are "the" records.
 * @param {{classes: Record<string, string>, isOwn: boolean}} facts @param {string[] | null} compartments null for all
 */
export function whatText({ classes, isOwn }, compartments) {
  const all = Object.keys(classes);
  if (compartments === null || (all.length > 1 && all.every((one) => compartments.includes(one)))) return t("sharing.everything");
  const kinds = [...new Set(compartments.map((one) => classes[one] ?? "unknown"))];
  const named = kinds.map((one) => t(has(`classes.${one}`) ? `classes.${one}` : "classes.unknown"));
  return t(isOwn ? "sharing.your" : "sharing.their", { what: listed(named) });
}

/** A text as a sentence begins. @param {string} text */
export const begun = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** "for treatment and for research" @param {string[] | null} purposes null for any */
export const whyText = (purposes) => (purposes === null ? t("purposes.any") : listed(purposes.map(purposeText)));

/** "until 30 June 2027": the last day on which it holds. @param {number | bigint} until exclusive */
export const untilText = (until) =>
  Number(until) > NEVER_MS ? t("sharing.forever") : t("sharing.until", { date: new Date(Number(until) - 1) });

/**
 * The text of a consent, without who it is about.
 * @param {any} consent @param {any} facts @returns {{key: string, what: string, why: string, until: string}}
 */
export function consentText(consent, facts) {
  const { effect, compartments, purposes, until, provisions } = consent;
  const isPlain = effect === "deny" && compartments === null;
  const isWithheld = provisions.every((one) => one.effect === "deny" && one.conditional && one.actors === null);
  const kind = effect === "permit" ? "permit" : isWithheld ? "withheld" : isPlain ? "deny.all" : "deny";
  const what = whatText(facts, compartments);
  return { key: `sharing.${kind}`, what: effect === "permit" && provisions[0].conditional ? t("sharing.selected", { what }) : what, why: whyText(purposes),
    until: untilText(until) + (provisions.length > 1 && !isWithheld ? ` ${t("sharing.exceptions")}` : "") };
}

/**
 * What a change does, a sentence each.
 * @param {ReturnType<typeof import("./sharing-rules.js").changesFor>} changes @param {any} facts
 * @returns {{kind: "opens" | "closes" | "stays", text: string}[]}
 */
export function changeTexts({ opens, closes, stays }, facts) {
  const told = (kind, changes) => changes.map(({ compartments, purposes, basis }) => ({ kind,
    text: t(`sharing.${kind}`, { what: whatText(facts, compartments), why: whyText(purposes), because: t(`sharing.because.${basis}`) }) }));
  return [...told("opens", opens), ...told("closes", closes), ...told("stays", stays)];
}

/** "59 days", "4 hours": how long, in the largest unit that fits. @param {number} ms */
export function lengthText(ms) {
  const hours = Math.round(ms / 3_600_000);
  return hours >= 48 ? t("sharing.days", { count: Math.round(hours / 24) }) : t("sharing.hours", { count: hours });
}

