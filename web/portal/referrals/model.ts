// A referral or a laboratory order as the server describes it (database/referrals.py), and the patient's list of them.

import { PatientChannel } from "../../client/patient-calls.ts";
import type { Session } from "../../client/session.js";

export type Role = "sender" | "recipient";

export interface Step {
  name: string;
  time_ms: number;
  /** The FHIR reference to the record that says so. */
  reference: string;
  start: string;
  reason: string;
}

export interface Referral extends Record<Role, string> {
  /** The id of the ServiceRequest. */
  request: string;
  role: Role;
  kind: "referral" | "order";
  title: string;
  reason: string;
  priority: string;
  service: string;
  requester: string;
  is_sensitive: boolean;
  state: string;
  steps: Step[];
  appointment: string;
  letters: string[];
}

/** The compartments that the patient has yet to let an institution read. */
export interface Need {
  institution: string;
  compartments: string[];
}

export interface PatientReferral extends Referral {
  needs: Need[];
}

export const isOpen = ({ state }: Referral): boolean => ["waiting", "sent", "accepted", "booked", "on-hold"].includes(state);

/** The address at which the patient decides about a need. */
export const consentAddress = ({ institution, compartments }: Need): string => `#/sharing/allow/${institution}/TREAT/${compartments.join("-")}`;

export async function memberIds(session: Session): Promise<string[]> {
  const { validators } = await session.rpc.call("node.status");
  return [...new Set<string>(validators.map((validator: { institution: string }) => validator.institution))];
}

/** Asks every member, because nothing public says who has a referral. `silent` are those that did not answer. */
export async function referralsOf(session: Session, patient: string): Promise<{ referrals: PatientReferral[]; silent: string[] }> {
  const members = await memberIds(session);
  const answers = await Promise.allSettled(members.map(async (member) =>
    (await new PatientChannel(session, "referrals", member, patient).call<PatientReferral[]>("list", null)).map((view) => ({ ...view, [view.role]: member }))));
  const views = answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : []));
  // Either party may know a step that the other may not read yet.
  const referrals = [...Map.groupBy(views, ({ request, recipient }) => `${request} ${recipient}`).values()].map((both) => {
    const [fullest] = both.toSorted((a, b) => b.steps.length - a.steps.length);
    const needsByInstitution = Map.groupBy(both.flatMap(({ needs }) => needs), ({ institution }) => institution);
    const needs = [...needsByInstitution].map(([institution, group]) => ({ institution, compartments: [...new Set(group.flatMap(({ compartments }) => compartments))] }));
    return { ...fullest, needs };
  });
  // A member with an earlier release knows no referrals.
  const isSilent = (answer: PromiseSettledResult<unknown>) => answer.status === "rejected" && answer.reason?.code !== "rpc.unknown_method";
  return { referrals: referrals.toSorted((a, b) => b.needs.length - a.needs.length || b.steps[0].time_ms - a.steps[0].time_ms), silent: members.filter((_, index) => isSilent(answers[index])) };
}
