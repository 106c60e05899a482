// The gateway's report of a patient's plans (gateway/workflows/care_plans/progress_routes.py), and the parts that staff pages share.

import type { Occurrence, Status } from "../../clinical/care-plans.ts";
import { moment, recordedDay } from "../parts/language.js";
import { tag, type Tone } from "../parts/tag.ts";
import { t } from "./texts.ts";

export const ROOT = "/cds-services/care-plans";

export type ReportedOccurrence = Occurrence<never> & { institution?: string; notice?: string };

export interface ReportedActivity {
  /** The activity's position in the CarePlan. */
  index: number;
  title: string;
  current: ReportedOccurrence;
  occurrences: ReportedOccurrence[];
}

export interface ReportedPlan {
  reference: string;
  title: string;
  status: string;
  institution: string;
  confirmed: boolean;
  /** Whether this institution wrote the plan in this account, and can therefore change it. */
  own: boolean;
  /** Whether the plan's last date has passed. */
  run_out: boolean;
  goals: { title: string; value?: string; unit?: string; day?: string; met?: boolean | null; notice?: string }[];
  activities: ReportedActivity[];
}

export interface Report {
  patient: string;
  name: string;
  /** Why activities can be unknown. */
  limits: string[];
  plans: ReportedPlan[];
  screening_reminders?: boolean;
  /** Why reminders can be missing or unnecessary. */
  reminder_limits?: string[];
}

const TONES: Record<Status, Tone> = {
  completed: "good", reported: "info", upcoming: "neutral", due: "info", overdue: "warning", missed: "warning", unknown: "neutral",
  "not-prescribed": "neutral",
};

export const statusTag = (status: Status): unknown => tag(t(`plans.status.${status}`), TONES[status]);

/** Formats a plan's day, or its day and time. */
export const dueText = (due: string): string => (due.includes("T") ? moment(new Date(due)) : recordedDay(due));

/** Says when and where an activity was last done, or returns "". */
export function lastDone({ occurrences }: ReportedActivity): string {
  const { day, institution = "", notice } = occurrences.findLast((occurrence) => occurrence.day) ?? {};
  return day ? [t("plans.lastDone", { day: recordedDay(day), institution }), notice].filter(Boolean).join(" ") : "";
}
