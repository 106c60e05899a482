// The portal's own tasks: urgent notices, requests for access and new records. They need only the ledger's events.

import { html } from "lit";
import { consents } from "../../client/consents.js";
import { partyOf } from "../../client/identities.ts";
import { erasedKeys } from "../../client/erased-keys.ts";
import { pastEvents } from "../../client/events.js";
import type { Task, TaskContext, TaskList } from "../parts/hooks.ts";
import { t } from "../parts/language.js";
import { name, sentence } from "../parts/sentence.js";
import { afterUrgentContent } from "../records/load-order.ts";
import { deliveredRecords, isResult, noticeText, readsChart, recordTitles, seenMark, watchNotices } from "./notice-feed.ts";
import { type Notice, positionOf } from "./notices.ts";

const NOTICES_MAX = 3;
/** On a new device, older records do not count as new. */
const NEW_RECORD_MS = 30 * 86_400_000;
/** The clinicians who follow her are warned at the same time (gateway/workflows/inbox/access_warnings.py). */
const REMINDER_MS = 5 * 86_400_000;

/** Returns the kind of task that a notice is, or nothing if it is only information. */
function kindOf({ key, isUrgent, link }: Notice): "urgent" | "request" | "review" | "blocked" | "welcome" | undefined {
  if (isUrgent) return "urgent";
  if (key.startsWith("asked")) return "request";
  if (key === "unfounded" && link) return "review";
  return key === "blocked" || key === "welcome" ? key : undefined;
}

function noticeTasks(context: TaskContext, notices: Notice[]): Task[] {
  const seenPosition = positionOf(seenMark("seen", context.patient));
  const groups = Object.groupBy(notices.filter(({ cursor }) => positionOf(cursor) > seenPosition), (notice) => kindOf(notice) ?? "information");
  const tasks = (["urgent", "welcome", "request", "review", "blocked"] as const).flatMap((kind) => (groups[kind] ?? []).map((notice): Task => ({
    page: "notices", href: kind === "request" || kind === "review" ? notice.link?.href : undefined,
    title: () => t(`home.${kind}`), detail: () => noticeText(context, notice),
    tone: kind === "urgent" ? "bad" : "neutral", count: Number(kind === "urgent" || kind === "request"),
  })));
  const others = tasks.splice(NOTICES_MAX);
  const count = others.reduce((sum, task) => sum + (task.count ?? 0), 0);
  return others.length ? [...tasks, { page: "notices", title: () => t("home.notices", { count: others.length }), count }] : tasks;
}

/** Names the authors immediately, and the records as soon as they are decrypted. */
function recordTasks(context: TaskContext, notices: Notice[]): Task[] {
  const sinceMs = Number(seenMark("seen-records", context.patient)) || Date.now() - NEW_RECORD_MS;
  const recent = notices.filter(({ key, timeMs }) => key === "written" && timeMs > sinceMs);
  if (!recent.length || !readsChart(context)) return [];
  const deliveries = recent.flatMap((notice) => notice.deliveries ?? []).filter(({ timeMs }) => timeMs > sinceMs);
  const authors = [...new Set(recent.map(({ who }) => who ?? ""))];
  const results = () => deliveredRecords(context, deliveries).filter(isResult);
  return [{
    page: "records",
    get href() {
      return results().length ? "#/records/results" : "#/records";
    },
    get icon() {
      return results().length ? "results" : "records";
    },
    title: () => t(results().length ? "home.results" : "home.records"),
    detail() {
      const titles = recordTitles(results().length ? results() : deliveredRecords(context, deliveries));
      return titles || authors.map((author, index) => html`${index ? ", " : ""}${name(context.session, author)}`);
    },
    complete: () => seenMark("seen-records", context.patient, String(recent[0].timeMs)),
  }];
}

/** Asks the patient for the next key of an erased category, which only she can create. */
async function keyTasks({ session, patient }: TaskContext): Promise<Task[]> {
  const isNeeded = patient === session.identity && (await erasedKeys(session)).length > 0;
  return isNeeded ? [{ page: "erase", title: () => t("erase.key"), detail: () => t("erase.key.why"), tone: "neutral", count: 1 }] : [];
}

/** Tells the patient of a merge until she has opened its page. */
async function mergeTasks({ session, patient }: TaskContext): Promise<Task[]> {
  if (patient !== session.identity) return [];
  const merges = await (await import("../export/members.ts")).mergedAccounts(session);
  const newestMs = Math.max(0, ...merges.map((merge) => merge.time_ms));
  if (newestMs <= Number(seenMark("seen-merges", patient))) return [];
  return [{ page: "merged", title: () => t("home.merged"), tone: "neutral", complete: () => seenMark("seen-merges", patient, String(newestMs)) }];
}

/** Asks for the access that a referral needs. Others may see the screen, so a sensitive referral is named only on its page. */
async function referralTasks({ session, patient }: TaskContext): Promise<Task[]> {
  const { referrals } = await (await import("../referrals/model.ts")).referralsOf(session, patient);
  return referrals.filter(({ needs }) => needs.length > 0).map(({ title, is_sensitive: isSensitive }) =>
    ({ page: "my-referrals", title: () => t("my-referrals.task"), detail: () => (isSensitive ? "" : title), tone: "neutral", count: 1 }));
}

/** Asks her to decide about a withheld letter. Others may see the screen, so the task names neither the letter nor its addressee. */
async function letterTasks({ session, patient }: TaskContext): Promise<Task[]> {
  if (patient !== session.identity) return [];
  const { awaitsDecision, lettersOf } = await import("../letters/releases.ts");
  const count = (await lettersOf(session)).letters.filter(awaitsDecision).length;
  return count ? [{ page: "my-letters", title: () => t("my-letters.task"), tone: "neutral", count }] : [];
}

/** Reminds the patient of an institution's permit for treatment that ends soon, unless it was short or a later one follows it. */
async function expiryTasks({ session, patient }: TaskContext): Promise<Task[]> {
  const nowMs = Date.now();
  const endsSoon = (untilMs: number | bigint, grantedMs: number): boolean =>
    nowMs < untilMs && untilMs <= nowMs + REMINDER_MS && grantedMs + REMINDER_MS < untilMs;
  let isAnyEnding = false;
  for await (const { timeMs, data } of pastEvents(session.rpc, { kinds: ["consent.granted"], subject: patient })) {
    isAnyEnding ||= endsSoon(data.provisions[0].not_after, timeMs);
  }
  const permits = (isAnyEnding ? await consents(session, patient) : [])
    .filter(({ effect, standing, grantee, purposes, provisions }) => effect === "permit" && !provisions[0].conditional && standing === "active" && grantee && purposes?.includes("TREAT"));
  const endingPermits = permits.filter(({ grantee, until, grantedMs }) =>
    endsSoon(until, grantedMs) && !permits.some((other) => other.grantee === grantee && other.until > until));
  const readers = await Promise.all(endingPermits.map(({ grantee }) => partyOf(session, grantee)));
  return endingPermits.filter((_, index) => ["institution", "practitioner"].includes(readers[index]?.kind ?? "")).map(({ grantee, until }) => ({
    page: "sharing", href: `#/sharing/allow/${grantee}/TREAT`, tone: "warning", icon: "hours", title: () => t("home.expiring"),
    detail: () => sentence("home.expiring.detail", { who: name(session, grantee), date: new Date(Number(until) - 1) }),
  }));
}

export async function loadTasks(context: TaskContext): Promise<TaskList> {
  const missingKeys = await keyTasks(context);
  let notices: Notice[] = [];
  const memberTasks: Task[] = [];
  let isIncomplete = false;
  const list = (): TaskList => ({ isIncomplete, tasks: [...missingKeys, ...noticeTasks(context, notices), ...memberTasks, ...recordTasks(context, notices)] });
  notices = await watchNotices(context.session, context.patient, context.signal, (newNotices) => {
    notices = newNotices;
    context.update(list());
  });
  // A member that is slow to answer must not delay an urgent notice.
  for (const load of [referralTasks, letterTasks, mergeTasks, expiryTasks]) {
    void afterUrgentContent().then(() => load(context)).catch(() => null).then((tasks) => {
      memberTasks.push(...tasks ?? []);
      isIncomplete ||= !tasks;
      return tasks?.length !== 0 && context.update(list());
    });
  }
  return list();
}
