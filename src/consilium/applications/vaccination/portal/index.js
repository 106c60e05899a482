// The application's pages, by audience (web/portal/areas.js).

export default {
  patient: () => import("./patient.js"),
  staff: () => import("./work/staff.ts"),
  everybody: () => import("./everybody.js"),
  earning: () => import("./earning.js"),
};
