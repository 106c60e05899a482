// The hook `inbox` (web/portal/parts/hooks.ts), through which other worklists link to a patient's messages.

import { permissionsOf } from "consilium-web/portal/parts/permissions.ts";
import type { Shift } from "consilium-web/portal/shift/shift.js";

export async function patientMessagesAddress(shift: Shift, patient: string): Promise<string | null> {
  return (await permissionsOf(shift)).has("messages.answer") ? `#/inbox/patient/${patient}` : null;
}
