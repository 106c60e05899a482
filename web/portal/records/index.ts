// Loads charts and explains their gaps. Importing this module defines the elements that README.md lists.

import "./chart-status.ts";
import "./document.ts";
import "./unconfirmed-actions.ts";

export { availabilityText } from "./availability.ts";
export { type ClinicianSource, clinicianSource } from "./clinician-source.ts";
export { SourceController } from "./controller.ts";
export { categoryLabel } from "./labels.ts";
export type { Availability, ChartSource, Reader, Scope, SourceRecord } from "./source.ts";
export { walletSource } from "./wallet-source.ts";
