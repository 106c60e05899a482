// The application permissions of the staff member who is logged in. They only select pages and buttons: the gateway enforces them.

import { licenceOf } from "../../client/emergency.js";
import type { Shift } from "../shift/shift.js";

const permissionsByLogin = new WeakMap<Shift, Promise<ReadonlySet<string>>>();
const licencesByLogin = new WeakMap<Shift, Promise<boolean>>();

/** Requests the permissions once for each login. If the gateway has no application routes, the set is empty. */
export function permissionsOf(shift: Shift): Promise<ReadonlySet<string>> {
  const permissions = permissionsByLogin.get(shift) ?? shift.fhir.get(shift.fhir.base.replace(/fhir$/, "apps/permissions")).then(
    (answer: { permissions: string[] }) => new Set(answer.permissions),
    () => new Set<string>(),
  );
  permissionsByLogin.set(shift, permissions);
  return permissions;
}

/** Returns an `isFor` function that shows a page to staff who have at least one of these permissions, such as "claims.read". */
export const permitted = (...names: string[]) => async (_session: unknown, shift?: Shift): Promise<boolean> => {
  const permissions = shift && (await permissionsOf(shift));
  return names.some((name) => permissions?.has(name));
};

/** Returns whether the staff member has a clinical licence. The answer only shapes the menu, so a failed lookup counts as none. */
export function isLicensed(shift: Shift): Promise<boolean> {
  const answer = licencesByLogin.get(shift) ?? licenceOf(shift.session, shift.practitioner).then(() => true, () => false);
  licencesByLogin.set(shift, answer);
  return answer;
}

/** An `isFor` function that hides a clinical page from staff who have application roles but no licence. */
export const isClinician = async (_session: unknown, shift?: Shift): Promise<boolean> =>
  !shift || !(await permissionsOf(shift)).size || isLicensed(shift);
