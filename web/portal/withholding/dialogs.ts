// Shows a patient what goes with her choice to withhold or share records, and what stays, before she signs it.

import { html, nothing } from "lit";
import type { ChartLinks } from "../../client/record-links.ts";
import type { Session } from "../../client/session.js";
import { describeResource } from "../../clinical/index.ts";
import { claimLinkedAccounts } from "../account/linked-claims.ts";
import type { Home } from "../home.js";
import { locale, t } from "../parts/language.js";
import { linkedAccountsWarning } from "../parts/linked-accounts.ts";
import { sign } from "../parts/sign.js";
import type { ChartSource } from "../records/source.ts";
import "../records/texts.ts";
import { walletSource } from "../records/wallet-source.ts";
import { apply, denialsOf, resourcesFor, wholeChart } from "./account.ts";
import { selectedBy } from "./conditions.ts";
import { type Plan, planMissingParts, planRecords, planSharing, planStay } from "./plans.ts";
import { recordsOfStay, stayOf } from "./stays.ts";

/** Longer lists start folded. */
const OPEN_TITLES_MAX = 8;

interface Planned {
  session: Session;
  chart: ChartLinks;
  plan: Plan;
}

/** Returns the titles of records. Earlier versions and a file's stored pieces have none, because they go with their record. */
function titlesOf(source: ChartSource, chart: ChartLinks, recordIds: string[]): string[] {
  const resources = new Map(source.records.map(({ recordId, resource }) => [recordId, resource]));
  return recordIds.filter((id) => chart.links.has(id) && !chart.line(id).later).map((id) => {
    const { converted, header } = chart.links.get(id)!;
    if (converted.length || header.resource_type === "Binary") return t(converted.length ? "withhold.original" : "withhold.file");
    return describeResource(resources.get(id) ?? { resourceType: header.resource_type }, { locale: locale(), audience: "patient" }).title;
  });
}

function titleList(heading: string, titles: string[]): unknown {
  const counts = new Map<string, number>();
  for (const title of titles) counts.set(title, (counts.get(title) ?? 0) + 1);
  return titles.length ? html`<details ?open=${counts.size <= OPEN_TITLES_MAX}><summary>${t(heading, { count: titles.length })}</summary>
    <ul>${[...counts].map(([title, count]) => html`<li dir="auto">${title}${count > 1 ? ` (${count})` : ""}</li>`)}</ul></details>` : nothing;
}

const listIn = (source: ChartSource, planned: Planned[], group: "changed" | "kept" | "sharers", heading: string): unknown =>
  titleList(heading, planned.flatMap(({ chart, plan }) => titlesOf(source, chart, plan[group])));

async function applyAll(planned: Planned[]): Promise<void> {
  // If one account fails, the next attempt does not repeat the others.
  for (; planned.length; planned.shift()) await apply(planned[0].session, planned[0].plan);
}

function confirmWithholding(source: ChartSource, title: string, planned: Planned[], extra: unknown, chosen = (_given: FormData) => planned): Promise<boolean> {
  const unreadCount = planned.flatMap(({ plan }) => plan.unread).length;
  return sign({ title, button: t("withhold.confirm"), danger: true, act: (given: FormData) => applyAll(chosen(given)),
    shows: html`<p><strong>${t("withhold.warning")}</strong></p>${listIn(source, planned, "changed", "withhold.goes")}
      ${listIn(source, planned, "sharers", "withhold.sharers")}${unreadCount ? html`<p><strong>${t("withhold.unread", { count: unreadCount })}</strong></p>` : nothing}${extra}<p>${t("withhold.effect")}</p>` });
}

function confirmSharing(source: ChartSource, planned: Planned[], extra: unknown): Promise<boolean> {
  return sign({ title: t("withhold.share"), button: t("withhold.share"), act: () => applyAll(planned),
    shows: html`${listIn(source, planned, "changed", "withhold.shared")}${listIn(source, planned, "kept", "withhold.remains")}${extra}` });
}

/** Returns a stay's records in each account that this device holds, and a warning about her other accounts. */
async function stayIn(source: ChartSource, home: Home, encounterId: string) {
  const { session } = source;
  const linked = home.main ? [] : await claimLinkedAccounts(session, home).catch(() => []);
  const sessions = [session, ...linked.filter(({ isOwned }) => isOwned).map(({ wallet }) => session.as(wallet))];
  const accounts = await Promise.all(sessions.map(async (accountSession) => {
    const chart = await wholeChart(accountSession);
    return { session: accountSession, chart, resources: await resourcesFor(accountSession, chart) };
  }));
  const stay = stayOf(accounts[0].chart, encounterId, accounts[0].resources.get(encounterId) ?? {});
  return {
    accounts: accounts.map((account) => ({ ...account, memberIds: recordsOfStay(stay, account.chart, account.resources) })),
    warning: await linkedAccountsWarning(session, source.patient, "withhold", sessions.map(({ identity }) => identity)),
  };
}

export async function withholdRecord(source: ChartSource, recordId: string): Promise<boolean> {
  const { session } = source;
  const [chart, warning] = await Promise.all([wholeChart(session), linkedAccountsWarning(session, source.patient, "withhold")]);
  return confirmWithholding(source, t("withhold.button"), [{ session, chart, plan: planRecords(chart, [recordId]) }], warning);
}

export async function withholdStay(source: ChartSource, home: Home, encounterId: string): Promise<boolean> {
  const { accounts, warning } = await stayIn(source, home, encounterId);
  const [keeping, whole] = [true, false].map((keepsEssentials) =>
    accounts.map((account) => ({ ...account, plan: planStay(account.chart, account.memberIds, account.resources, keepsEssentials) })));
  const choice = html`<p>${t("withhold.later")}</p><label class="check"><input type="checkbox" name="keep" checked> ${t("withhold.keep")}</label>
    ${listIn(source, keeping, "kept", "withhold.essentials")}${warning}`;
  return confirmWithholding(source, t("withhold.stay"), keeping, choice, (given) => (given.has("keep") ? keeping : whole));
}

export async function shareRecord(source: ChartSource, recordId: string): Promise<boolean> {
  const { session } = source;
  const [chart, { denials }] = await Promise.all([wholeChart(session), denialsOf(session)]);
  const plan = planSharing(chart, [recordId], denials);
  return confirmSharing(source, [{ session, chart, plan }], plan.endsStay ? html`<p>${t("withhold.endsStay")}</p>` : nothing);
}

export async function shareStay(source: ChartSource, home: Home, encounterId: string): Promise<boolean> {
  const { accounts, warning } = await stayIn(source, home, encounterId);
  return confirmSharing(source, await Promise.all(accounts.map(async (account) =>
    ({ ...account, plan: planSharing(account.chart, account.memberIds, (await denialsOf(account.session)).denials) }))), warning);
}

/** Returns the withheld records, and the parts of them that no denial names. A chart without denials is not read. */
export async function withheldIn(source: ChartSource): Promise<{ recordIds: string[]; complete: (() => Promise<boolean>) | null }> {
  const { session } = source;
  const { denials } = await denialsOf(session);
  if (!denials.size) return { recordIds: [], complete: null };
  const chart = await wholeChart(session);
  const plan = planMissingParts(chart, denials);
  return { recordIds: plan.kept, complete: plan.conditions.length ? () => confirmWithholding(source, t("withhold.complete"), [{ session, chart, plan }], nothing) : null };
}

/** Lists the records that revoking one denial shares again, unless another one withholds them too. */
export async function recordsUnder(page: Parameters<typeof walletSource>[0], consentId: string): Promise<unknown> {
  const source = walletSource(page);
  const denial = source.reader === "patient" && (await denialsOf(source.session)).denials.get(consentId);
  if (!denial) return nothing;
  const [chart] = await Promise.all([wholeChart(source.session), source.whenLoaded()]);
  return titleList("withhold.covered", titlesOf(source, chart, selectedBy(chart, denial)));
}
