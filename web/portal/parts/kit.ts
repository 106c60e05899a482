// Everything that a work page needs, in one import. A `staff.ts` imports `permissions.ts` directly, because it loads at every login.

export { actionButton } from "./action-button.ts";
export { Api, ApiError } from "./api.ts";
export { formatDate, formatMoney, formatTime, isoDay } from "./columns.ts";
export { toCsv } from "./csv.ts";
export { download } from "./download.ts";
export { type Choice, type Field, form, type FormValues, InputError } from "./form.ts";
export { number, t } from "./language.js";
export { findPatient, type FoundPatient, patientPicker } from "./patient-picker.ts";
export { scanField } from "./scan-field.ts";
export { backLink, bullets, keyFigures, summaryList } from "./summary.ts";
export { tag, type Tone } from "./tag.ts";
export { WorkPage } from "./work-page.ts";
export { type Column, worklist } from "./worklist.ts";
