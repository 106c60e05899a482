// The people for whom the user has a role, cached for the login and refreshed on each navigation.

import { type Relation, type Role, relations } from "../../client/family.ts";
import type { Session } from "../../client/session.js";
import { peopleChanges } from "../parts/people.ts";

const latest = new WeakMap<Session, Relation[]>();
const requests = new WeakMap<Session, Promise<Relation[]>>();

/** Loads the relations again. */
export function refreshRelations(session: Session): Promise<Relation[]> {
  const request = relations(session).then((found) => {
    if (requests.get(session) === request || !latest.has(session)) latest.set(session, found);
    peopleChanges.dispatchEvent(new Event("change"));
    return found;
  });
  requests.set(session, request);
  return request;
}

/** Returns the cached relations, and loads them if there are none yet. */
export const loadRelations = async (session: Session): Promise<Relation[]> => latest.get(session) ?? refreshRelations(session);

export const knownRelations = (session: Session): Relation[] => latest.get(session) ?? [];

export const rolesFor = (session: Session, patient: string): Role[] => knownRelations(session).find((one) => one.patient === patient)?.roles ?? [];

export const isRepresentative = (roles: Role[]): boolean => roles.includes("guardian") || roles.includes("delegate");

/** Returns whether the user reads a chart as a relative or an executor, who can change nothing. */
export function onlyReads(session: Session, patient: string): boolean {
  const roles = rolesFor(session, patient);
  return !roles.includes("guardian") && (roles.includes("relative") || roles.includes("executor"));
}
