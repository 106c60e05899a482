// A published registration, as far as the page needs it. Its owner may have published anything, which the ledger does not read: what
// has another form is no registration here, so that it hides neither the trial nor those that stand beside it.

import { span } from "./facts.js";

const STATUSES = new Set([
  "", "ACTIVE_NOT_RECRUITING", "APPROVED_FOR_MARKETING", "AVAILABLE", "COMPLETED", "ENROLLING_BY_INVITATION", "NOT_YET_RECRUITING",
  "NO_LONGER_AVAILABLE", "RECRUITING", "SUSPENDED", "TEMPORARILY_NOT_AVAILABLE", "TERMINATED", "UNKNOWN", "WITHDRAWN", "WITHHELD",
]);

const text = (value) => typeof value === "string";
const count = (value) => Number.isInteger(value) && value >= 0;
const date = (value) => value === "" || (text(value) && span(value) !== null);
const status = (value) => STATUSES.has(value);
const OUTCOMES = [{ measure: text, timeFrame: text, description: text }];
const DATED = { date, type: text };
const FORM = {
  source: text,
  isPartial: (value) => typeof value === "boolean",
  statedEmpty: [text],
  protocolSection: {
    identificationModule: { nctId: text, briefTitle: text },
    statusModule: {
      overallStatus: status,
      startDateStruct: DATED,
      primaryCompletionDateStruct: DATED,
      studyFirstSubmitDate: date,
      studyFirstPostDateStruct: DATED,
      lastUpdateSubmitDate: date,
    },
    designModule: { enrollmentInfo: { count, type: text } },
    outcomesModule: { primaryOutcomes: OUTCOMES, secondaryOutcomes: OUTCOMES },
  },
  documentSection: { largeDocumentModule: { largeDocs: [{ label: text, date }] } },
};

/** Whether a value has a form, in which every member may be missing. @param {any} value @param {any} form @returns {boolean} */
function fits(value, form) {
  if (value === undefined) return true;
  if (typeof form === "function") return form(value);
  if (Array.isArray(form)) return Array.isArray(value) && value.every((one) => fits(one, form[0]));
  return typeof value === "object" && !Array.isArray(value) && Object.entries(form).every(([name, own]) => fits(value[name], own));
}

/** Null says nothing, and is left out. */
function lean(_, value) {
  if (Array.isArray(value)) return value.filter((one) => one !== undefined);
  return value === null ? undefined : value;
}

/** The registration in a file; null where it is something else. @param {string} file @returns {Record<string, any> | null} */
export function published(file) {
  try {
    const value = JSON.parse(file, lean);
    return value?.protocolSection && fits(value, FORM) ? value : null;
  } catch {
    return null;
  }
}
