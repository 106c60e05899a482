// Builds a patient's complete export in the browser, in the format that `consilium export verify` checks
// (docs/guides/users/export.md). Whatever cannot be fetched is listed as an omission.

import { accessLog } from "../../client/access-log.js";
import { toBase64 } from "../../client/base64.js";
import { FOREVER } from "../../client/codec.js";
import { consents } from "../../client/consents.js";
import { tagged } from "../../client/hash.js";
import { ownReadings } from "../../client/own-readings.js";
import { Refused } from "../../client/refused.js";
import { fromHex, toHex } from "../../msgpack.js";
import { readGenesis } from "../../receipt.js";
import { genesisText } from "../parts/node.js";
import type { ChartSource } from "../records/source.ts";
import { conditionsOf } from "./conditions.ts";
import { Draft, INCOMPLETE, type Omission } from "./draft.ts";
import { Receipts } from "./facts.ts";
import { NO_LOG, applicationData, disclosures, staffReads } from "./members.ts";
import { indexPage } from "./page.ts";
import { type Progress, addRecords } from "./records.ts";

const FORMAT = "consilium-export/1";

/** Returns the export as a ZIP archive with one folder, and what it lacks. A guardian gets only the general category. */
export async function createExport(source: ChartSource, folder: string, progress: Progress): Promise<{ archive: Blob; omissions: Omission[] }> {
  const { session, patient } = source;
  const { wallet, chainId } = session;
  const draft = new Draft(session, patient);
  const { bag, omissions, isOwn } = draft;
  const genesisFile = await genesisText();
  const genesis = await readGenesis(genesisFile);
  if (toHex(genesis.chainId) !== chainId) throw new Refused("genesis.wrong_network", "the node serves another network's genesis file");
  const { height, timeMs } = await session.stateAt("key", wallet.signingKey);
  const receipts = new Receipts(session, genesis, height);
  await receipts.state("key", wallet.signingKey);
  const account = await accountOf(receipts, patient);
  const isGuardian = account.representatives.some((one) => one.identity === session.identity && one.capacity === "guardian" && timeMs < one.not_after_ms);
  if (!isOwn && !isGuardian) throw new Refused("consent.not_the_patient", "only the patient and a guardian can create an export");
  await draft.addJson("data/account.json", account);
  const death = await deathOf(receipts, patient);
  if (death) await draft.addJson("data/death.json", death);
  const records = await addRecords(draft, receipts, progress);
  // The accounting follows the records, so that it shows this export's own requests.
  const sections = {
    account: [account],
    ...(death ? { death: [death] } : {}),
    consents: await addConsents(draft),
    accounting: await addAccounting(draft, genesis),
    // Members answer these requests only for the patient.
    ...(isOwn ? { applications: await addApplications(draft), reads: await addLocalReads(draft), disclosures: await addDisclosures(draft), staffReads: await addStaffReads(draft) } : {}),
  };
  await draft.addJson("data/evidence/receipts.json", receipts.kept);
  await draft.addJson("data/export.json", { format: FORMAT, network: chainId, patient, height, as_of_ms: timeMs, records, omissions, scope: isOwn ? "whole" : "general" });
  await bag.add("data/genesis.json", genesisFile);
  await bag.add("data/index.html", await indexPage(source, records, omissions, sections));
  const digest = tagged("consilium/export-manifest/1", fromHex(chainId), new TextEncoder().encode(bag.manifest()));
  await draft.addJson("signature.json", { key: toBase64(fromHex(wallet.signingKey)), signature: toBase64(wallet.sign(digest)) });
  return { archive: await bag.finish(folder), omissions };
}

interface Account {
  manager: string | null;
  representatives: { identity: string; capacity: string; not_after: number }[];
}

/** Returns the same value as `account_of` in client/documents/export_format.py, and keeps its receipts. */
async function accountOf(receipts: Receipts, patient: string) {
  const preferences = await receipts.state<object>("preferences", patient);
  const { manager, representatives } = (await receipts.state<Account>("account", patient))
    ?? { manager: (await receipts.state<{ sponsor: string | null }>("identity", patient))?.sponsor ?? null, representatives: [] };
  return {
    preferences: { emergency_deny: false, opt_out: false, summary_opt_out: false, ...preferences },
    manager,
    representatives: representatives.map(({ identity, capacity, not_after }) => ({ identity, capacity, not_after_ms: Number(not_after) })),
  };
}

/** Returns the same value as `death_of` in client/documents/export_format.py, or null if there is nothing to report. */
async function deathOf(receipts: Receipts, patient: string): Promise<object | null> {
  const [choice, status, account] = await Promise.all([
    receipts.state<{ executor: string; compartments: string[] | null; days: number; generation: number }>("executor", patient),
    receipts.state<{ attesters: string[]; effective_ms: number | null }>("death", patient),
    receipts.state<{ generation: number }>("account", patient),
  ]);
  const executor = choice && choice.generation === (account?.generation ?? 0) ? { identity: choice.executor, compartments: choice.compartments, days: choice.days } : null;
  const attestations = (status?.attesters ?? []).map((institution) => ({ institution }));
  return executor || attestations.length ? { executor, attestations, effective_ms: status?.effective_ms ?? null } : null;
}

async function addConsents(draft: Draft): Promise<object[]> {
  const { session } = draft;
  const found = [];
  for (const one of await consents(session, draft.patient)) {
    const { consent, grantee, purposes, effect, compartments, parent, provisions } = one!;
    const { obligations } = await session.state("consent", consent);
    const isConditional = obligations !== null;
    const conditions = isConditional ? await fetchConditions(draft, consent, obligations, parent).catch((error) => draft.omit("consent", consent, error)) : undefined;
    found.push({ status: one!.standing === "unconfirmed" ? "suspended" : one!.standing, consent, patient: draft.patient, grantee, purposes, effect, compartments, not_before_ms: one!.from,
      not_after_ms: one!.until, granted_ms: one!.grantedMs, revoked_ms: one!.revokedMs, provisions, is_conditional: isConditional, parent, conditions });
  }
  // JSON.stringify cannot write a BigInt as a number.
  const text = JSON.stringify(found, (_, value) => (typeof value === "bigint" ? String(value) : value), 2);
  await draft.bag.add("data/consents.json", text.replaceAll(`"${FOREVER}"`, `${FOREVER}`));
  return found;
}

async function fetchConditions({ session, isOwn }: Draft, consent: string, digest: string, parent: string | null): Promise<object[]> {
  if (!isOwn) throw new Refused(INCOMPLETE, "only the patient can decrypt its conditions");
  return conditionsOf(session, consent, digest, parent);
}

async function addDisclosures(draft: Draft): Promise<object[]> {
  const found = await disclosures(draft);
  await draft.addJson("data/accounting/disclosures.json", found);
  return found;
}

async function addStaffReads(draft: Draft): Promise<object[]> {
  const reads = await staffReads(draft, draft.patient);
  await draft.addJson("data/accounting/staff_reads.json", reads);
  return reads;
}

async function addApplications(draft: Draft): Promise<object[]> {
  const items = await applicationData(draft);
  await draft.bag.add("data/applications.json", `[\n${items.join(",\n")}\n]\n`);
  const values = items.map((text) => JSON.parse(text));
  for (const account of new Set(values.filter((one) => one.application === "merges").map((one) => String(one.value?.account)))) {
    const isNamed = draft.omissions.some(({ part, subject }) => part === "account" && subject === account);
    if (!isNamed && /^[0-9a-f]{32}$/.test(account)) draft.omit("account", account, new Refused(INCOMPLETE, "staff have merged it with this account, and it needs its own export"));
  }
  return values;
}

async function addAccounting(draft: Draft, genesis: unknown): Promise<object[]> {
  const { session, patient } = draft;
  try {
    const { lines, rows, height } = await accessLog(session, patient);
    const head = new Receipts(session, genesis, height);
    await head.state("accounting", patient);
    const entries = rows.map(({ number, digest, line }) => ({ number, digest: line === null ? digest : null, line }));
    await draft.addJson("data/accounting/accounting.proof.json",
      { format: "consilium-accounting", version: 1, patient, entries, receipt: head.kept[0], categories: {} });
    return lines;
  } catch (error) {
    draft.omit("accounting", patient, error);
    return [];
  }
}

async function addLocalReads(draft: Draft): Promise<object[]> {
  const found = (await ownReadings(draft.session)).flatMap(({ institution, lines, refusal }) => {
    if (refusal && refusal.code !== NO_LOG) draft.omit("local reads", institution, refusal);
    return lines.map(({ number, reader, purpose, records, readMs, committedMs, proof }) =>
      ({ institution, number, reader, purpose, records, read_ms: readMs, committed_ms: committedMs, proof }));
  });
  await draft.addJson("data/accounting/local_reads.json", found);
  return found;
}
