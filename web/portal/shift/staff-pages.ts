// The pages of a staff member, in the order of the menu. The first one opens after the login.

import { type Listed, pagesFor } from "../areas.js";
import { isLicensed } from "../parts/permissions.ts";
import type { Shift } from "./shift.js";

const inSection = (section: string, pages: Listed[]): Listed[] => pages.map((page) => ({ ...page, section }));

const isClinical = (page: Listed): boolean => !page.application || page.section === "clinical";

/** A licensed clinician starts with the patients. Anyone else starts with their own work pages, if they have any. */
export async function staffPages(shift: Shift): Promise<Listed[]> {
  const [staff, everybody] = await Promise.all([pagesFor("staff", shift.session, shift), pagesFor("everybody", shift.session)]);
  const clinical = inSection("clinical", staff.filter(isClinical));
  const work = inSection("work", staff.filter((page) => !isClinical(page)));
  const startsWithWork = work.length > 0 && !work[0].isHidden && !(await isLicensed(shift));
  return [...(startsWithWork ? [...work, ...clinical] : [...clinical, ...work]), ...inSection("public", everybody)];
}
