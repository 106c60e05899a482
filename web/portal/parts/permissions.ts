// The application permissions of the staff member who is logged in. They only select pages and buttons: the gateway enforces them.

import type { Shift } from "../shift/shift.js";

const permissionsByLogin = new WeakMap<Shift, Promise<ReadonlySet<string>>>();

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
