// The pages of a staff member, in the order of the menu. The first one opens after the login.

import { licenceOf } from "../../client/emergency.js";
import { type Listed, pagesFor } from "../areas.js";
import type { Shift } from "./shift.js";

const inSection = (section: string, pages: Listed[]): Listed[] => pages.map((page) => ({ ...page, section }));

/** The answer only orders the menu, so a failed lookup counts as no licence. */
const isLicensed = (shift: Shift): Promise<boolean> => licenceOf(shift.session, shift.practitioner).then(() => true, () => false);

/** A licensed clinician starts with the patients. Anyone else starts with their own work pages, if they have any. */
export async function staffPages(shift: Shift): Promise<Listed[]> {
  const [staff, everybody] = await Promise.all([pagesFor("staff", shift.session, shift), pagesFor("everybody", shift.session)]);
  const clinical = inSection("clinical", staff.filter((page) => !page.application));
  const work = inSection("work", staff.filter((page) => page.application));
  const startsWithWork = work[0] && !work[0].isHidden && !(await isLicensed(shift));
  return [...(startsWithWork ? [...work, ...clinical] : [...clinical, ...work]), ...inSection("public", everybody)];
}
