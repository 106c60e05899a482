// The responses of the coordinator's routes (`routes/worklist.py`), and the texts that describe them.

import { formatDate, t, tag, type Tone } from "consilium-web/portal/parts/kit.ts";

export interface Trial {
  id: string;
  title: string;
  sponsor: string;
  begun: string;
  form: number | null;
  status: "enrolling" | "closed" | "locked";
  needs_identifier: boolean;
  strata: string[];
  unsubmitted_entries: number;
}

export interface Participant {
  id: string;
  trial: string;
  name: string;
  patient: string;
  status: "consented" | "enrolled" | "randomised" | "withdrawn";
  since: string;
  form: number;
  consent: "current" | "older" | "due" | "lapsed" | "of_age" | "withdrawn";
  consent_by: string | null;
  task: { kind: "consent" | "enrol" | "randomise" | "visit"; due: string | null; is_overdue: boolean; visit: string } | null;
}

export interface Visit {
  name: string;
  planned: string;
  last_day: string;
  status: "planned" | "due" | "overdue" | "complete";
  missing: string[];
}

export interface Entry {
  number: number;
  item: string;
  value: string;
  by: string;
  at_ms: number;
  corrects: number | null;
  reason: string;
  is_current: boolean;
  is_submitted: boolean;
}

export interface Detail {
  trial: Trial;
  participant: Participant;
  visits: Visit[];
  entries: Entry[];
}

const CONSENT_TONES: Record<Participant["consent"], Tone> = {
  current: "good", older: "info", due: "warning", lapsed: "bad", of_age: "bad", withdrawn: "neutral",
};

export const titleOf = (trial: Trial | undefined): string =>
  trial ? trial.title || t("participants.untitled", { sponsor: trial.sponsor, date: formatDate(trial.begun) }) : "";

/** Returns the chart's name with the site's name for the participant, if the two differ. */
export const nameOf = ({ name, patient }: Participant): string => (patient && patient !== name ? `${patient} (${name})` : name);

export const consentText = (row: Participant): string => t(`participants.consent.${row.consent}`);
export const consentTag = (row: Participant): unknown => tag(consentText(row), CONSENT_TONES[row.consent]);
export const taskText = ({ task }: Participant): string => (task ? t(`participants.task.${task.kind}`, { visit: task.visit }) : "");
