// The pages of a staff member, in the order of the menu. The first one opens after the login.

import { pagesFor } from "../area-pages.ts";
import type { Listed } from "../areas.js";
import { isLicensed, treatsPatients } from "../parts/permissions.ts";
import type { Shift } from "./shift.js";

/** A clinician's menu begins with these entries, in this order. */
const DAILY_ENTRIES = ["patients", "work-inbox", "appointments", "messages", "prescribe"];
/** Every menu ends with these entries, in this order. */
const RARE_ENTRIES = ["handover", "hours", "merges", "deaths"];
/** The footer links to a public page only for staff who have the page that belongs to the same work. */
const WORK_OF_PUBLIC_PAGES: Record<string, string> = { proofs: "flags", reviews: "flags", network: "votes", trials: "participants", vaccinated: "doses" };

const isClinical = (page: Listed): boolean => !page.application || page.section === "clinical";

function rank(page: Listed, isClinician: boolean): number {
  const entry = page.group ?? page.name;
  if (RARE_ENTRIES.includes(entry)) return 2 + RARE_ENTRIES.indexOf(entry);
  if (!isClinician) return Number(isClinical(page));
  return DAILY_ENTRIES.includes(entry) ? DAILY_ENTRIES.indexOf(entry) - DAILY_ENTRIES.length : 0;
}

/** A licensed clinician starts with the day's work, and anyone else with their first application page. */
export async function staffPages(shift: Shift): Promise<Listed[]> {
  const [staff, everybody, isClinician, treats] = await Promise.all([
    pagesFor("staff", shift.session, shift), pagesFor("everybody", shift.session), isLicensed(shift), treatsPatients(shift),
  ]);
  // A billing clerk, for example, has no patients to treat. Links to these pages still work, and the gateway decides what they show.
  const hidesCare = !treats && staff.some((page) => page.application && !page.isHidden);
  // A receptionist books an appointment in the chart, and reaches the chart through the patient search.
  const needsSearch = staff.some((page) => page.section === "clinical");
  const isHidden = ({ name, application }: Listed) => (name === "work-inbox" ? !treats : hidesCare && !application && !(needsSearch && name === "patients"));
  const pages = staff.map((page) => (isHidden(page) ? { ...page, isHidden: true } : page));
  return [
    ...pages.toSorted((a, b) => Number(Boolean(a.isHidden)) - Number(Boolean(b.isHidden)) || rank(a, isClinician) - rank(b, isClinician)),
    ...everybody.map((page) => ({ ...page, group: undefined, section: "public", isHidden: !staff.some(({ name }) => name === WORK_OF_PUBLIC_PAGES[page.name]) })),
  ];
}
