// The values of routes/views.py, and the table of threads.

import { short } from "consilium-web/portal/parts/names.js";
import { t, tag, type Tone, worklist } from "consilium-web/portal/parts/kit.ts";
import type { Message, ThreadBase, Writer } from "../model.ts";
import { subjectOf } from "../thread-view.ts";

export interface Thread extends ThreadBase {
  patient: string;
  last_reply: number;
  read: Record<string, number>;
  handler: Writer | null;
}

export interface Row {
  thread: Thread;
  name: string;
  team: string;
  death?: "attested" | "pending" | "deceased";
}

export interface Inbox {
  rows: Row[];
  withheld: number;
  is_truncated: boolean;
}

export interface PatientInbox {
  patient: string;
  name: string;
  rows: Row[];
  teams: Record<string, string>;
}

export interface Detail {
  row: Row;
  messages: Message[];
  teams: Record<string, string>;
  categories: string[];
}

const TONES: Record<string, Tone> = { waiting: "warning", answered: "good", done: "neutral" };

const statusOf = ({ is_done, last_reply, count }: Thread): string => (is_done ? "done" : last_reply === count ? "answered" : "waiting");
export const statusTag = (thread: Thread): unknown => tag(t(`inbox.status.${statusOf(thread)}`), TONES[statusOf(thread)]);
export const patientName = ({ name, thread }: Row): string => name || t("inbox.nameless", { id: short(thread.patient) });
export const deathText = ({ death }: Row): string => (death ? t(death === "deceased" ? "inbox.deceased" : "inbox.deathReported") : "");
export const handlerName = ({ handler }: Thread): string => (handler ? handler.name || short(handler.id) : t("inbox.nobody"));

export const threadTable = (rows: Row[], empty: string, isTruncated = false): unknown => worklist<Row>({
  name: "inbox", caption: t("inbox.title"), empty, rows, isTruncated, key: ({ thread }) => thread.id, href: ({ thread }) => `#/inbox/${thread.id}`,
  columns: [
    { label: t("inbox.patient"), value: (row) => (row.death ? `${patientName(row)} (${deathText(row)})` : patientName(row)) },
    { label: t("messages.subject"), value: ({ thread }) => subjectOf(thread) },
    { label: t("inbox.team"), filter: true, value: ({ team }) => team },
    { label: t("inbox.handler"), filter: true, value: ({ thread }) => handlerName(thread) },
    { label: t("inbox.updated"), type: "time", value: ({ thread }) => thread.updated_ms },
    { label: t("inbox.status"), filter: true, value: ({ thread }) => t(`inbox.status.${statusOf(thread)}`), render: ({ thread }) => statusTag(thread) },
  ],
});
