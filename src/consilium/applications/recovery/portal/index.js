// The reception desk's pages. Patients' pages for joining and recovery are part of the portal (web/portal/account).

export default { staff: () => import("./staff.ts") };
