// Builds an emergency card from a chart, and keeps the saved cards current.

import { contextOf, type PortalItem } from "../chart/context.ts";
import { loadPrescriptions } from "../chart/prescriptions.ts";
import type { Home } from "../home.js";
import { day, language } from "../parts/language.js";
import { speaksFor } from "../parts/speaks-for.js";
import { standingNotice } from "../records/availability.ts";
import type { ChartSource } from "../records/source.ts";
import { findSummary, removeSummary, saveSummary, storedSummaries, type Summary } from "./storage.ts";
import { t } from "./texts.ts";

/** The records from which each source's card was last refreshed. */
const refreshedFrom = new WeakMap<ChartSource, unknown>();

const line = ({ title, value, warnings }: PortalItem): string => [title, value, ...warnings.map((warning) => warning.text)].filter(Boolean).join(" · ");

/** Returns the card for a loaded chart, or null if the reader has no access. Throws if the chart is incomplete. */
export async function buildSummary(source: ChartSource, home: Home, includesSensitive: boolean, includesPrescriptions: boolean): Promise<Summary | null> {
  const { session, patient } = source;
  if (source.failure) throw source.failure;
  if (source.access !== "open") return null;
  const isOwn = patient === session.identity;
  // A prescription has a sensitivity category only in the chart, so the device's copies need a choice of their own.
  const prescriptions = includesPrescriptions ? (await loadPrescriptions(session, home.thingsOf(patient))).records : [];
  const { chart } = contextOf(source, [...source.records, ...prescriptions], !includesSensitive);
  const { banner, allergies, medications, problems } = chart;
  const representatives: { identity: string; not_after: number }[] = isOwn ? [] : (await session.state("account", patient))?.representatives ?? [];
  const denials = allergies.current.length || allergies.unconfirmed.length ? [] : allergies.negated;
  // The note does not depend on whether sensitive records exist, because it would reveal them.
  const mayLack = !includesSensitive || source.scope?.sensitive !== "all";
  const hasLinkedAccount = source.availability("allergies") === "linked";
  const section = (name: string, items: PortalItem[], notes = mayLack && !items.length ? [`${t("availability.noneShown")} ${t("offline.sensitiveLeftOut")}`] : []) => {
    const lines = [...items.map(line), ...notes, ...(hasLinkedAccount ? [t("availability.linked.some")] : [])];
    return { heading: t(`offline.${name}`), lines: lines.length ? lines : [t("offline.nothing")] };
  };
  const medicationNotes = [
    mayLack && t("offline.sensitiveLeftOut"), !includesPrescriptions && t("offline.prescriptionsLeftOut"), standingNotice("medications"),
  ].filter((note) => note !== false).join(" ");
  return {
    owner: session.identity, patient, includesSensitive, includesPrescriptions, language: language(),
    untilMs: isOwn ? null : Number(representatives.find((one) => one.identity === session.identity)?.not_after ?? 0),
    name: banner.name || (isOwn && session.wallet.label) || t("offline.nameless"),
    notes: [banner.birthDate && t("offline.born", { date: banner.birthDate.day }), t("offline.asOf", { date: day(new Date()) }), mayLack && t("offline.mayLack")]
      .filter((note) => typeof note === "string"),
    sections: [
      section("allergies", [...allergies.current, ...allergies.unconfirmed, ...denials]),
      section("medications", [...medications.current, ...medications.unconfirmed], [medicationNotes]),
      section("problems", [...problems.current, ...problems.unconfirmed]),
      ...(banner.flags.length || banner.devices.length ? [section("alerts", [...banner.flags, ...banner.devices])] : []),
    ],
  };
}

/** Updates the saved card of a chart that has loaded, and deletes the cards of people whom the reader no longer represents. */
export async function refreshSummaries(source: ChartSource, home: Home): Promise<void> {
  const { session, patient, records } = source;
  if (source.loading || source.failure || refreshedFrom.get(source) === records) return;
  refreshedFrom.set(source, records);
  const owner = session.identity;
  for (const other of storedSummaries().filter((one) => one.owner === owner && one.patient !== owner)) {
    if (!(await speaksFor(session)).includes(other.patient)) removeSummary(owner, other.patient);
  }
  const saved = findSummary(owner, patient);
  if (!saved) return;
  const isErased = await session.state("erased_patient", patient);
  const fresh = isErased ? null : await buildSummary(source, home, saved.includesSensitive, saved.includesPrescriptions ?? saved.includesSensitive);
  // The patient may have changed or removed the card meanwhile, or the chart may have changed again.
  const latest = findSummary(owner, patient);
  if (latest?.includesSensitive !== saved.includesSensitive || latest.includesPrescriptions !== saved.includesPrescriptions || source.records !== records) return;
  if (fresh) saveSummary(fresh);
  else removeSummary(owner, patient);
}
