// What the portal shows of visits (web/portal/areas.js).

export default { patient: () => import("./patient.js"), staff: () => import("./staff.js"), everybody: () => import("./everybody.js"),
  earning: () => import("./earning.js"), video: () => import("./video.ts"), scheduling: () => import("./scheduling.ts"), chart: () => import("./chart.ts"),
  schedule: () => import("./day-schedule.ts"), appointment: () => import("./own-visits.ts") };
